use axum::{Router, extract::Path, http::StatusCode, routing::get, routing::post};
use quorate::id::{ClusterId, NodeId};
use quorate::{driver::service::Setup, raft::Index, replicated::Error, replicated::StateMachine, wire};

#[derive(Default)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];
    const ENCODING: wire::Encoding = wire::Encoding::SelfDescribing;

    fn apply(&mut self, _: Index, amount: u64) -> u64 {
        self.0 = self.0.saturating_add(amount);
        self.0
    }
    fn query(&self, (): ()) -> u64 {
        self.0
    }
    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }
    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

fn respond(result: Result<u64, Error>) -> (StatusCode, String) {
    match result {
        Ok(sum) => (StatusCode::OK, format!("{sum}\n")),
        Err(error @ Error::NotApplied(_)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
        Err(error @ Error::Unknown(_)) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, dir, id, nodes, http] = &args[..] else { anyhow::bail!("usage: DIR ID NODE,... init|HTTP") };
    let nodes: Vec<std::net::SocketAddr> = nodes.split(',').map(str::parse).collect::<Result<_, _>>()?;
    let setup = Setup::new(ClusterId(1), NodeId(id.parse()?), (1..).map(NodeId).zip(nodes));
    if http == "init" {
        return Ok(setup.create(dir)?);
    }
    let counter = setup.on_tokio().start::<Counter>(dir)?;
    let (reader, writer) = (counter.clone(), counter.clone());
    let routes = Router::new().route("/", get(async move || respond(reader.read(()).await)));
    let routes = routes.route("/add/{n}", post(async move |Path(n)| respond(writer.write(n).await)));
    tokio::spawn(axum::serve(tokio::net::TcpListener::bind(http).await?, routes).into_future());
    Ok(counter.join_async().await?)
}
