//! What the checksum of the default encoding and TLS add to the CPU time of a write: `costs [ROUNDS [MILLISECONDS]]`.

mod cluster;
mod rounds;

use ::quorate;
use cluster::Cluster;
use quorate::driver::Tls;
use quorate::wire::Encoding;

const DEFAULT_ENCODING: Encoding = Encoding::Checked;
/// The first level at which a service writes checksums.
const LEVEL: u32 = 3;
/// It protects only this process's own connections on loopback.
const SECRET: &str = "7c1e5b09d4a83f62e0b7915ac3d86f24b95e07a1c8432df6a05b9e71d3c4f826";

fn main() -> rounds::Result<()> {
    let keys = tempfile::tempdir()?;
    let secret = keys.path().join("secret");
    std::fs::write(&secret, SECRET)?;
    let postcard = Cluster::<false>::start(Ok)?;
    let checked = Cluster::<true>::start(Ok)?;
    let tls = Cluster::<true>::start(|setup| Ok(setup.with_tls(Tls::from_secret_file(&secret)?)))?;
    rounds::compare(&[("`Postcard`", &postcard), ("the checksum", &checked), ("TLS", &tls)])
}
