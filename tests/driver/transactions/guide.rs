use quorate::driver::transactions::{BranchId, Resource, ResourceError, Setup, Vote};
use std::{fs, io, io::Write, path::Path, path::PathBuf};

type Result<T> = std::result::Result<T, ResourceError>;

fn main() -> Result<()> {
    transfer(tempfile::tempdir()?.path(), 50)
}

fn transfer(dir: &Path, amount: i64) -> Result<()> {
    let transactions = Setup::new()
        .resource("alice", Account::open(dir.join("alice"))?)
        .resource("bob", Account::open(dir.join("bob"))?)
        .open(dir.join("coordinator"))?;
    let tx = transactions.run([("alice", -amount), ("bob", amount)]).wait()?; // or .await
    println!("{tx} has committed");
    transactions.shutdown();
    Ok(transactions.join()?)
}

// The business functions. A booking is a file in `held`, which a commit moves to `booked`.
struct Account(PathBuf);

impl Resource<i64> for Account {
    async fn prepare(&self, id: &BranchId, amount: &i64) -> Result<Vote> {
        if *amount < -100 {
            return Err("the limit is 100".into());
        }
        let mut file = fs::File::create(self.file("held", id))?;
        write!(file, "{amount}")?;
        file.sync_all()?;
        self.sync(Ok(())).map(|()| Vote::Yes)
    }

    async fn commit(&self, id: &BranchId, _: &i64) -> Result<()> {
        self.sync(fs::rename(self.file("held", id), self.file("booked", id)))
    }

    async fn abort(&self, id: &BranchId) -> Result<()> {
        self.sync(fs::remove_file(self.file("held", id)))
    }

    async fn prepared(&self, _prefix: &str) -> Result<Vec<String>> {
        fs::read_dir(self.0.join("held"))?.map(|file| Ok(file?.file_name().display().to_string())).collect()
    }
}

impl Account {
    fn open(dir: PathBuf) -> io::Result<Self> {
        ["held", "booked"].iter().try_for_each(|state| fs::create_dir_all(dir.join(state)))?;
        Ok(Self(dir))
    }

    fn file(&self, state: &str, id: &BranchId) -> PathBuf {
        self.0.join(state).join(id.to_string())
    }

    /// Makes a change durable. A missing file is no error, because calls are repeated.
    fn sync(&self, change: io::Result<()>) -> Result<()> {
        change.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
        #[cfg(unix)] // On Windows, `File::open` refuses a directory.
        for state in ["booked", "held"] {
            fs::File::open(self.0.join(state))?.sync_all()?;
        }
        Ok(())
    }
}
