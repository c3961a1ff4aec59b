//! Tests of breakers that were deserialised from bytes.

#[cfg(feature = "wire")]
mod bytes {
    use proptest::prelude::*;

    use super::super::*;

    #[test]
    fn serialization_round_trips() {
        let mut s = Scenario::due();
        let _probe = s.acquire().unwrap();
        let bytes = postcard::to_vec(&s.breaker).unwrap();
        assert_eq!(postcard::from_bytes::<Breaker>(&bytes).unwrap(), s.breaker);
    }

    proptest! {
        #[test]
        fn deserialized_breakers_are_always_valid(
            changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
            half_open in any::<bool>(),
            now in any::<u64>(),
        ) {
            let mut s = if half_open { Scenario::due() } else { Scenario::new(config()) };
            s.call(Outcome::Ignored);
            let token = s.acquire().unwrap();
            let mut bytes = postcard::to_vec(&s.breaker).unwrap();
            for (at, byte) in changes {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            if let Ok(mut breaker) = postcard::from_bytes::<Breaker>(&bytes) {
                prop_assert_eq!(breaker.check(), Ok(()));
                let _any_answer = breaker.finish(token, Outcome::Failed, Time(now), |_| 0);
                let _any_admission = breaker.acquire(Time(now), |_| 0);
                prop_assert_eq!(breaker.check(), Ok(()));
            }
        }
    }

    #[test]
    fn a_ratio_out_of_range_is_refused() {
        let bytes = postcard::to_vec(&(3u32, 2u32)).unwrap();
        assert!(postcard::from_bytes::<Ratio>(&bytes).is_err());
    }
}
