//! The properties that a replicated state machine violates if its snapshots or its serde encoding lose data,
//! and advice on how to fix each.

/// Property: a state that is restored from its snapshot gives the same responses, answers, pages, deadlines and digests.
pub const SNAPSHOTS_PRESERVE_BEHAVIOUR: &str = "a restored snapshot behaves like the original";
/// Property of [`check_commands`](crate::state_machine::check_commands): each command and response can be encoded,
/// and decodes to an equal value.
pub const VALUES_READ_BACK: &str = "commands and responses read back as written";
/// Property: a state that is restored from its snapshot answers queries like the original. The trace of a
/// violation ends with the log entry at which the answers differ.
pub(crate) const ANSWERS_AGREE: &str = "a restored snapshot answers like the original";

/// What a user should look at first, if `property` is violated.
pub(crate) fn remedy(property: &str) -> Option<&'static str> {
    match property {
        SNAPSHOTS_PRESERVE_BEHAVIOUR => Some(
            "`snapshot` and `restore` must cover each field. A part with a `serde_json::Value`, or with fields that serde may skip, \
             needs `const ENCODING: Encoding = Encoding::SelfDescribing`",
        ),
        VALUES_READ_BACK => Some(
            "serde must cover each field. A `serde_json::Value`, or a field that serde may skip, needs \
             `const ENCODING: Encoding = Encoding::SelfDescribing`",
        ),
        ANSWERS_AGREE => Some(
            "`restore` must rebuild each cache or index that `query` reads, and `apply` and `advance` must update it. An answer must \
             not depend on a clock, or on the order of a `HashMap`",
        ),
        _ => None,
    }
}
