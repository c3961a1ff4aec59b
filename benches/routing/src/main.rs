//! Nanoseconds of CPU time for a look-up, and for a pick with its end. Libraries take turns, and the fastest window of each counts.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::hint::black_box;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pingora_ketama::{Bucket, Continuum};
use quorate::driver::routing::{BalanceService, SharedBalancer};
use quorate::routing::Endpoint;
use quorate::routing::balancer::{Balancer, Config, Outcome, Strategy};
use quorate::routing::hashing::Placement;
use quorate::time::Time;
use tower::balance::p2c::Balance;
use tower::discover::ServiceList;
use tower::load::{CompleteOnResponse, PeakEwmaDiscover, PendingRequestsDiscover};
use tower::{Service, service_fn};

const WINDOW: u64 = 50_000;
const ROUNDS: u64 = 20;
/// The virtual nodes of each endpoint, in all rings.
const POINTS: usize = 160;

/// A name, and a function that runs one window from this number on.
type Entrant = (&'static str, Box<dyn FnMut(u64)>);

fn main() {
    println!("| operation | library | ns | of the fastest peer |\n|---|---|--:|--:|");
    for nodes in [100, 1000] {
        let addresses: Vec<_> =
            (0..nodes).map(|at: u32| SocketAddr::from(((0x0a00_0000 + at).to_be_bytes(), 80))).collect();
        let endpoints: Vec<_> = addresses.iter().map(|address| Endpoint::new(address.to_string())).collect();
        race(&format!("look-up, {nodes} nodes"), rings(&addresses, &endpoints));
        for strategy in [Strategy::LeastConnections, Strategy::PeakEwma] {
            race(&format!("pick and end, {strategy:?}, {nodes} nodes"), balancers(strategy, &endpoints));
        }
    }
}

fn rings(addresses: &[SocketAddr], endpoints: &[Endpoint]) -> Vec<Entrant> {
    let ring = Placement::ring(endpoints.to_vec()).unwrap();
    let ketama = Placement::ketama(endpoints.to_vec()).unwrap();
    let pingora =
        Continuum::new(&addresses.iter().map(|address| Bucket::new(*address, 1)).collect::<Vec<_>>());
    let consistent = consistent_hash_ring::RingBuilder::default().vnodes(POINTS).nodes(addresses).build();
    let mut hashring = hashring::HashRing::new();
    hashring
        .batch_add(addresses.iter().flat_map(|address| (0..POINTS).map(|point| (*address, point))).collect());
    // Consecutive numbers would stay close to each other under a weak hash, and so in the cache of the processor.
    let key = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    vec![
        entrant("quorate, ring", move |at| ring.get(key(at).to_le_bytes()).map(|owner| owner.weight)),
        entrant("quorate, ketama", move |at| ketama.get(key(at).to_le_bytes()).map(|owner| owner.weight)),
        entrant("pingora-ketama", move |at| pingora.node(&key(at).to_le_bytes()).map(|owner| owner.port())),
        entrant("consistent_hash_ring", move |at| consistent.get(key(at)).port()),
        entrant("hashring", move |at| hashring.get(&key(at)).map(|owner| owner.0.port())),
    ]
}

/// The machine is given its time. The other entrants read the clock where they need it, and only quorate's can be shared.
fn balancers(strategy: Strategy, endpoints: &[Endpoint]) -> Vec<Entrant> {
    let mut config = Config::default();
    config.strategy = strategy;
    let (mut machine, mut rng) = (Balancer::new(config).unwrap(), oorandom::Rand32::new(1));
    machine.update(endpoints.to_vec(), Time::ZERO).unwrap();
    let echo = service_fn(|request: u64| -> Ready<Result<u64, Infallible>> { ready(Ok(request)) });
    let shared = SharedBalancer::new(config).unwrap();
    shared.update(endpoints.iter().map(|endpoint| (endpoint.clone(), echo))).unwrap();
    let mut service = BalanceService::new(shared.clone(), ());
    let (list, done) = (ServiceList::new::<u64>(vec![echo; endpoints.len()]), CompleteOnResponse::default());
    vec![
        entrant("quorate, Balancer", move |at| {
            let token = machine.pick(Time(at * 1000), |upto| rng.rand_range(0..upto)).unwrap();
            assert!(machine.finish(black_box(token), Outcome::Succeeded, Time(at * 1000 + 500)));
        }),
        entrant("quorate, SharedBalancer", move |_| shared.pick().unwrap().finish(Outcome::Succeeded)),
        entrant("quorate, BalanceService", move |at| call(&mut service, at)),
        if strategy == Strategy::PeakEwma {
            let (first, decay) = (Duration::from_millis(1), Duration::from_secs(5));
            let mut tower = Balance::new(PeakEwmaDiscover::new::<u64>(list, first, decay, done));
            entrant("tower, peak EWMA", move |at| call(&mut tower, at))
        } else {
            let mut tower = Balance::new(PendingRequestsDiscover::new::<u64>(list, done));
            entrant("tower, pending requests", move |at| call(&mut tower, at))
        },
    ]
}

fn call(service: &mut impl Service<u64, Response = u64>, request: u64) {
    let cx = &mut Context::from_waker(Waker::noop());
    while service.poll_ready(cx).is_pending() {}
    assert!(matches!(pin!(service.call(request)).poll(cx), Poll::Ready(Ok(response)) if response == request));
}

fn entrant<T>(name: &'static str, mut operation: impl FnMut(u64) -> T + 'static) -> Entrant {
    (
        name,
        Box::new(move |from| (from..from + WINDOW).for_each(|at| drop(black_box(operation(black_box(at)))))),
    )
}

fn race(operation: &str, mut entrants: Vec<Entrant>) {
    let mut best = vec![f64::MAX; entrants.len()];
    for round in 0..ROUNDS {
        for ((_, run), best) in entrants.iter_mut().zip(&mut best) {
            *best = best.min(harness::cpu_time(|| run(round * WINDOW)).as_secs_f64() * 1e9 / WINDOW as f64);
        }
    }
    let results = || entrants.iter().map(|(name, _)| *name).zip(best.iter().copied());
    let peer = results()
        .filter(|(name, _)| !name.starts_with("quorate"))
        .map(|(_, time)| time)
        .fold(f64::MAX, f64::min);
    for (name, time) in results() {
        println!("| {operation} | {name} | {time:.1} | {:.2} |", time / peer);
    }
}
