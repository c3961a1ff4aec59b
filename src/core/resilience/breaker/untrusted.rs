//! Validation of breakers from untrusted bytes: deserialisation returns only breakers that pass
//! [`Breaker::check`].

use super::Breaker;

crate::serial::deserialize_checked!(
    Breaker<> { config, generation, mode, phase, doublings, window, outstanding; outage }
    |breaker| breaker.check()
);
