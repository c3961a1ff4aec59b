//! A test of backward compatibility: this library names each public path of a release of `quorate`, and so compiles only
//! while all of them exist. If it needs an edit, the change of `quorate` breaks its users.
//!
//! Each feature enables only the feature of `quorate` with the same name. `build.rs` sets one `cfg` for each feature that
//! the enabled ones implied in the release. For example, the feature `tls` sets `cfg(std)`, so the build fails once `tls` no
//! longer offers the items of `std`. A hyphen becomes an underscore: `cfg(driver_tls)`.
//!
//! ```text
//! cargo hack clippy --package quorate-paths --each-feature
//! ```
//!
//! `.ci/paths` generates `src/generated*`, `build.rs`, `combinations.txt` and the features in `Cargo.toml`. It does not
//! record the types of parameters, results and fields: `tests/driver/compat/programs.rs` covers some of them.
#![allow(dead_code, unused_imports, unused_macros, reason = "items are only named, and depend on features")]

// In these macros, a generic type ends with its parameters and bounds: `members!(Wrapper<T> => new; [T] where T: Clone)`.
// A parameter of the type itself supplies the implied bounds, such as `T: 'a`.

/// Names the methods and associated constants of a type.
macro_rules! members {
    ($type:ty => $($name:ident),+ $(; [$($parameters:tt)*] $($bounds:tt)*)?) => {
        const _: () = {
            fn check<$($($parameters)*)?>(_: &$type) $($($bounds)*)? {
                $(let _ = <$type>::$name;)+
            }
        };
    };
}

/// Names the public fields of a struct, or the variants of an enum with their fields.
macro_rules! parts {
    ($type:ty => $($($name:ident)::+ { $($field:tt),* }),+ $(; [$($parameters:tt)*] $($bounds:tt)*)?) => {
        const _: () = {
            fn check<$($($parameters)*)?>(value: &$type) $($($bounds)*)? {
                $(if let $($name)::+ { $($field: _,)* .. } = value {})+
            }
        };
    };
}

/// Like `parts!`, for a struct or variant of which users can write a literal. A further field breaks them, and this pattern.
macro_rules! exact {
    ($type:ty => $($($name:ident)::+ { $($field:tt),* }),+ $(; [$($parameters:tt)*] $($bounds:tt)*)?) => {
        const _: () = {
            fn check<$($($parameters)*)?>(value: &$type) $($($bounds)*)? {
                $(if let $($name)::+ { $($field: _,)* } = value {})+
            }
        };
    };
}

/// Names all variants of an enum that users can match without a wildcard. A further variant breaks them, and this match.
macro_rules! variants {
    ($type:ty => $($($name:ident)::+),+ $(; [$($parameters:tt)*] $($bounds:tt)*)?) => {
        const _: () = {
            fn check<$($($parameters)*)?>(value: &$type) $($($bounds)*)? {
                match value {
                    $($($name)::+ { .. } => {})+
                }
            }
        };
    };
}

/// Requires traits of types without parameters.
macro_rules! implement {
    ($($type:ty),+ => $($traits:tt)+) => {
        const _: () = {
            fn require<T: ?Sized + $($traits)+>() {}
            $(let _ = require::<$type>;)+
        };
    };
}

/// Requires traits of a generic type. The lists are the traits, the parameters, and the parameters that a call passes on.
/// The call compiles only if the bounds imply the traits.
macro_rules! claim {
    ($type:ty => [$($traits:tt)+]; [$($parameters:tt)*] [$($passed:tt)*] $(where $($bounds:tt)+)?) => {
        const _: () = {
            fn claim<$($parameters)*>(_: &$type) where $type: $($traits)+, $($($bounds)+)? {}
            fn check<$($parameters)*>(value: &$type) where $($($bounds)+)? {
                claim::<$($passed)*>(value);
            }
        };
    };
}

/// A function with these generics and this body, and without a name.
macro_rules! given {
    ($($function:tt)+) => {
        const _: () = {
            fn check $($function)+
        };
    };
}

/// An argument whose type the called function determines.
fn any<T>() -> T {
    unreachable!("no code of this package runs")
}

mod derives;
#[rustfmt::skip]
#[allow(
    clippy::all,
    deprecated,
    elided_lifetimes_in_paths,
    irrefutable_let_patterns,
    unreachable_code,
    unused_qualifications,
    reason = "generated"
)]
mod generated;
