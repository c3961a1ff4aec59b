//! Fuzzing of routing: a whole world, the machines with any configuration and input, and hashing.

use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::machine::{Effect, Input, Machine, Recorder};
use quorate::routing::hashing::Placement;
use quorate::routing::{Endpoint, balancer};
use quorate::time::Time;

use super::spec::{Node, Notice, Request, Subject};
use super::worlds::sampled;
use quorate_check::fuzz::{Outcome, Target, world_from_bytes};
use quorate_check::simulate::Rng;
use quorate_check::world::Limits;

const TICK: Duration = Duration::from_nanos(1);

/// The fuzz targets of this module.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[("routing_hashing", hashing), ("routing_step", step), ("routing_world", world)]
}

/// Walks through a world. The first bytes select and configure a machine; the others select actions.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits { crashes: Some(0), ..Limits::default() }, |u| {
        Ok(sampled(u.int_in_range(0..=3)?, &mut Rng::new(u.arbitrary::<u16>()?.into(), "routing"), TICK))
    })
}

/// Steps one machine with any configuration, inputs, times and choices. It must not panic.
///
/// # Errors
/// The loads of a balancer do not add up.
#[inline]
pub fn step(bytes: &[u8]) -> Outcome {
    let u = &mut Unstructured::new(bytes);
    let Ok(Some(mut node)) = any_node(u) else { return Ok(0) };
    let (mut steps, mut tokens, mut now) = (0, Vec::new(), Time::ZERO);
    while !u.is_empty() && steps < 1000 {
        let (Ok(request), Ok((choices, gap, jump))) =
            (any_request(&node, &tokens, u), u.arbitrary::<([u32; 2], u8, u8)>())
        else {
            break;
        };
        now = if jump < 16 { Time(u64::MAX >> (jump * 4)) } else { now.after(TICK * gap.into()) };
        let mut cx = Recorder::new(now, &choices);
        node.step(request.map_or(Input::Timer(()), Input::Request), &mut cx);
        for effect in cx.effects {
            if let Effect::Notify {
                notice: Notice::Balancer(balancer::Notice::Picked { token, .. }), ..
            } = effect
            {
                tokens.push(token);
            }
        }
        if let Node::Balancer(inner) = &node
            && inner.status().map(|of| of.in_flight).sum::<u32>() != inner.in_flight()
        {
            return Err(format!("the loads do not add up: {inner:?}"));
        }
        steps += 1;
    }
    Ok(steps)
}

#[inline]
fn any_node(u: &mut Unstructured<'_>) -> Drawn<Option<Node>> {
    let mut spec =
        sampled(u.int_in_range(0..=3)?, &mut Rng::new(u.arbitrary::<u16>()?.into(), "routing"), TICK);
    match &mut spec.subject {
        _ if u.arbitrary()? => {}
        Subject::Balancer(setup) => setup.config = u.arbitrary()?,
        Subject::Health(setup) => setup.config = u.arbitrary()?,
        Subject::Detector(config) => *config = u.arbitrary()?,
        Subject::Flights(setup) => setup.config = u.arbitrary()?,
        Subject::Tried { .. } => {}
    }
    Ok(spec.node().ok())
}

#[inline]
fn any_request(node: &Node, tokens: &[balancer::Token], u: &mut Unstructured<'_>) -> Drawn<Option<Request>> {
    // Bytes that are mostly zero give small ids, which meet each other.
    let small: Vec<u8> = (0..24)
        .map(|at| {
            if at % 8 == 4 {
                u.int_in_range(0..=3)
            } else if at == 3 {
                u.arbitrary()
            } else {
                Ok(0)
            }
        })
        .collect::<Drawn<_>>()?;
    let (kind, small) = (u.int_in_range(0..=7)?, &mut Unstructured::new(&small));
    Ok(Some(match node {
        Node::Balancer(_) => Request::Balancer(match kind {
            0 => u.arbitrary()?,
            1 => balancer::Request::Update(any_endpoints(u)?),
            2 | 3 if !tokens.is_empty() => {
                balancer::Request::Finish { token: u.choose(tokens)?.clone(), outcome: u.arbitrary()? }
            }
            _ => small.arbitrary()?,
        }),
        Node::Health(_) if kind == 0 => Request::Health(u.arbitrary()?),
        Node::Health(_) => Request::Health(small.arbitrary()?),
        Node::Detector(_) if kind < 4 => return Ok(None),
        Node::Detector(_) => Request::Detector(small.arbitrary()?),
        Node::Flights(_) => Request::Flights(small.arbitrary()?),
        Node::Tried(_) => Request::Tried(small.arbitrary()?),
    }))
}

#[inline]
fn any_endpoints(u: &mut Unstructured<'_>) -> Drawn<Vec<Endpoint>> {
    let endpoint = |port| {
        let domain = *u.choose(&["", "a", "a/1", "a/2", "b/1", "b/1/x", "/", "é/"])?;
        let weight = *u.choose(&[0, 1, 1, 1, 1, 1, 2, 2, 3, 5, 7, u32::MAX])?;
        Ok(Endpoint::new(format!("10.0.0.1:{port}"))
            .weight(weight)
            .domain(domain)
            .priority(u.int_in_range(0..=1)?))
    };
    (0..5).map(endpoint).collect()
}

/// Places a key among any endpoints, and among the same without the first.
///
/// # Errors
/// Replicas share a domain, or a key moves although its endpoints remain.
#[inline]
pub fn hashing(bytes: &[u8]) -> Outcome {
    let u = &mut Unstructured::new(bytes);
    let methods: [fn(Vec<Endpoint>) -> _; 3] = [Placement::ring, Placement::rendezvous, Placement::ketama];
    let (Ok(method), Ok(endpoints)) = (u.choose(&methods), any_endpoints(u)) else { return Ok(0) };
    let (Ok(all), Ok(fewer)) = (method(endpoints.clone()), method(endpoints[1..].to_vec())) else {
        return Ok(0);
    };
    let (key, mut placed) = (u.peek_bytes(u.len()).unwrap_or_default(), 0);
    while let Ok(replicas) = all.replicas(key, placed + 1) {
        let shares = |one: &Endpoint, other: &Endpoint| {
            one == other || !one.domain.is_empty() && one.domain == other.domain
        };
        if replicas[..placed].iter().any(|earlier| shares(earlier, replicas[placed])) {
            return Err(format!("replicas share a domain: {replicas:?}"));
        }
        placed += 1;
        if !replicas.contains(&&endpoints[0]) && all.plan(&fewer, [key], placed, 1) != Ok(Vec::new()) {
            return Err(format!("{key:?} moves from {replicas:?}"));
        }
    }
    Ok(placed as u64)
}
