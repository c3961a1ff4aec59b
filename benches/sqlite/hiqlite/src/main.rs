//! One hiqlite node: `hiqlite-bench DIR ID SIX,PORTS immediate|default`. It answers each order on standard input with a line.

#[path = "../../load.rs"]
mod load;

use hiqlite::{Client, LogSync, Node, NodeConfig, Param, Row};

struct Value(Vec<u8>);

impl From<&mut Row<'_>> for Value {
    fn from(row: &mut Row<'_>) -> Self {
        Self(row.get("v"))
    }
}

async fn write(client: Client, random: u64) -> Result<(), String> {
    let params = vec![Param::Integer(load::key(random)), Param::Blob(load::value(random, load::VALUE_BYTES))];
    let rows: usize = client.execute(load::PUT, params).await.map_err(|error| error.to_string())?;
    if rows == 1 { Ok(()) } else { Err(format!("{rows} rows")) }
}

async fn read(client: Client, random: u64) -> Result<(), String> {
    let params = vec![Param::Integer(load::key(random))];
    let rows: Vec<Value> =
        client.query_consistent_map(load::GET, params).await.map_err(|error| error.to_string())?;
    if rows.len() == 1 && rows[0].0.len() == load::VALUE_BYTES {
        Ok(())
    } else {
        Err("a wrong row".to_string())
    }
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    let me: u64 = args[2].parse().unwrap();
    let addresses: Vec<String> = args[3].split(',').map(|port| format!("127.0.0.1:{port}")).collect();
    let mut config = NodeConfig::default();
    config.node_id = me;
    config.nodes = (0..3usize)
        .map(|at| Node {
            id: at as u64 + 1,
            addr_raft: addresses[at].clone(),
            addr_api: addresses[at + 3].clone(),
        })
        .collect();
    config.listen_addr_api = "127.0.0.1".into(); // both default to 0.0.0.0
    config.listen_addr_raft = "127.0.0.1".into();
    config.data_dir = args[1].clone().into();
    config.secret_raft = "only-for-this-benchmark-raft".to_string();
    config.secret_api = "only-for-this-benchmark-api".to_string();
    match args[4].as_str() {
        "immediate" => config.wal_sync = LogSync::Immediate,
        "default" => {}
        other => panic!("no such setting: {other}"),
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let client: Client = runtime.block_on(hiqlite::start_node(config)).unwrap();
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let words: Vec<&str> = line.split(' ').collect();
        let own = client.clone();
        let answer: String = match words[0] {
            "status" => {
                let metrics = runtime.block_on(own.metrics_db()).unwrap();
                let is_leader =
                    metrics.current_leader == Some(me) && metrics.membership_config.voter_ids().count() == 3;
                format!(
                    "{} {} {}",
                    is_leader as u8,
                    metrics.current_term,
                    metrics.last_applied.as_ref().map_or(0, |it| it.index)
                )
            }
            "fill" => {
                runtime.block_on(own.execute(load::CREATE, Vec::new())).unwrap();
                runtime.block_on(own.execute(load::FILL, Vec::new())).unwrap().to_string()
            }
            "write" => runtime.block_on(load::window(&words[1..], move |random| write(own.clone(), random))),
            "read" => runtime.block_on(load::window(&words[1..], move |random| read(own.clone(), random))),
            other => panic!("no such order: {other}"),
        };
        println!("{answer}");
    }
    std::process::exit(0);
}
