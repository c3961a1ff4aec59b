//! Connects HTTP to the load balancer: what a response says about an endpoint's health, and how a retry
//! policy should classify the balancer's errors.

use core::error::Error;
use core::iter::successors;
use std::io;

use http::{Request, Response, StatusCode};

use super::{HttpRules, classify, classify_error};
use crate::driver::routing::{BalanceError, RouteRules, Tried, Unsent};
use crate::resilience::retry::Class;
use crate::resilience::{breaker, policy};
use crate::routing::balancer::{Outcome, Refusal};

impl<B, R, E: Error + 'static> RouteRules<Request<B>, Response<R>, E> for HttpRules {
    fn tried<'a>(&self, request: &'a Request<B>) -> Option<&'a Tried> {
        request.extensions().get()
    }

    fn outcome(&self, result: &Result<Response<R>, E>) -> Outcome {
        // Count a 429 as a rejection. If it were a failure, one user exceeding a quota would eject healthy
        // endpoints. If it were a success, its speed would attract more calls to an overloaded endpoint.
        if result.as_ref().is_ok_and(|response| response.status() == StatusCode::TOO_MANY_REQUESTS) {
            return Outcome::Rejected;
        }
        match result.as_ref().map(|response| classify(response.status(), response.headers())) {
            Ok(Class::Succeeded) => Outcome::Succeeded,
            Ok(Class::Permanent) => Outcome::Rejected,
            // The endpoint's own local policy rejected the call, for example because of a rate limit. Unless
            // that was its circuit breaker, this says nothing about the endpoint's health.
            Err(error) if classify_error(error) == Class::Permanent && !is_from_breaker(error) => {
                Outcome::Cancelled
            }
            Ok(_) | Err(_) => Outcome::Failed,
        }
    }

    fn is_unsent(&self, error: &E) -> bool {
        // `classify_error` returns `Permanent` only if a local policy rejected the call. Nothing was sent
        // then, and another endpoint may accept the request.
        matches!(classify_error(error), Class::NotSent | Class::Permanent)
    }
}

fn is_from_breaker(error: &(dyn Error + 'static)) -> bool {
    successors(Some(error), |&cause| cause.source()).any(|cause| {
        cause.is::<breaker::Refusal>() || matches!(cause.downcast_ref(), Some(policy::Refusal::Breaker(_)))
    })
}

/// Classifies one link in a chain of errors if it comes from a balancer, and returns `None` otherwise.
pub(super) fn class_of(cause: &(dyn Error + 'static)) -> Option<Class> {
    if cause.is::<Unsent>() || cause.is::<Refusal>() {
        return Some(Class::NotSent);
    }
    // A balancer that does not use `HttpRules` may report even unsent requests as `Failed`, whose `source`
    // hides the endpoint's error. Downcasting needs the exact type, so we can look inside only for these two
    // common ones.
    if let Some(BalanceError::<io::Error>::Failed(error)) = cause.downcast_ref() {
        return Some(classify_error(error));
    }
    if let Some(BalanceError::<Box<dyn Error + Send + Sync>>::Failed(error)) = cause.downcast_ref() {
        return Some(classify_error(&**error));
    }
    None
}
