//! The rules of HTTP for a load balancer, and the classes of its errors.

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
        // As a failure, one user's quota would eject healthy endpoints. As a fast success, it would attract calls to an overloaded one.
        if result.as_ref().is_ok_and(|response| response.status() == StatusCode::TOO_MANY_REQUESTS) {
            return Outcome::Rejected;
        }
        match result.as_ref().map(|response| classify(response.status(), response.headers())) {
            Ok(Class::Succeeded) => Outcome::Succeeded,
            Ok(Class::Permanent) => Outcome::Rejected,
            // The endpoint's own quota is used up. That says nothing about its health.
            Err(error) if classify_error(error) == Class::Permanent && !is_from_breaker(error) => {
                Outcome::Cancelled
            }
            Ok(_) | Err(_) => Outcome::Failed,
        }
    }

    fn is_unsent(&self, error: &E) -> bool {
        // A permanent error is a refusal by the endpoint's own policy. Another endpoint may admit the request.
        matches!(classify_error(error), Class::NotSent | Class::Permanent)
    }
}

fn is_from_breaker(error: &(dyn Error + 'static)) -> bool {
    successors(Some(error), |&cause| cause.source()).any(|cause| {
        cause.is::<breaker::Refusal>() || matches!(cause.downcast_ref(), Some(policy::Refusal::Breaker(_)))
    })
}

/// The class of one cause, if it comes from a balancer.
pub(super) fn class_of(cause: &(dyn Error + 'static)) -> Option<Class> {
    if cause.is::<Unsent>() || cause.is::<Refusal>() {
        return Some(Class::NotSent);
    }
    // Under other rules, the error of the endpoint is hidden. Only known types can be recovered.
    if let Some(BalanceError::<io::Error>::Failed(error)) = cause.downcast_ref() {
        return Some(classify_error(error));
    }
    if let Some(BalanceError::<Box<dyn Error + Send + Sync>>::Failed(error)) = cause.downcast_ref() {
        return Some(classify_error(&**error));
    }
    None
}
