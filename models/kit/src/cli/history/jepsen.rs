//! Translates Jepsen's functions and values to the operations and outcomes of a model, in their JSON form.
//!
//! Jepsen's events count in the order of their file, and a violation shows their line numbers. `:fail` means no effect, and `:info`
//! an unknown outcome. Unlike in Knossos, a read of `nil` means that the register was empty. A field `:key` or a value `[key value]`
//! names the object. Transactions (`:txn`) are not supported.

use serde_json::{Value, json};

use super::Model;

/// A Jepsen `:invoke` event that has not been completed yet.
pub(super) struct Invocation {
    function: String,
    /// The key, if values are the pairs `[key value]` of `jepsen.independent`.
    pub(super) key: Option<Value>,
    outcome: Outcome,
}

/// Converts the value of a Jepsen `:ok` event into the model's outcome, as JSON.
type Outcome = fn(Value) -> Value;

impl Invocation {
    /// Translates an `:invoke` of `function` with `value`. Returns the open invocation, and the model's
    /// operation as JSON.
    pub(super) fn new(model: Model, function: String, value: &Value) -> Result<(Self, Value), String> {
        // A two-element value is normally `[key value]`. But the arguments of `cas`, and a list with two
        // items, are also pairs. We recognise those by their second element.
        let is_plain = |second: &Value| match (model, function.as_str()) {
            (_, "cas") => !second.is_array(),
            (Model::List, "read" | "get") => !second.is_array() && !second.is_null(),
            _ => false,
        };
        let (key, value) = match value.as_array().map(Vec::as_slice) {
            Some([key, value]) if !is_plain(value) => (Some(key.clone()), value),
            _ => (None, value),
        };
        let (operation, outcome) =
            translate(model, &function, value).ok_or_else(|| unknown(model, &function))?;
        Ok((Self { function, key, outcome }, operation))
    }

    /// Translates the `:ok` event that completes this invocation into the model's outcome.
    pub(super) fn complete(self, function: &str, value: Value) -> Result<Value, String> {
        if function != self.function {
            return Err(format!("`{function}` completes, but this process invoked `{}`", self.function));
        }
        match (&self.key, value.as_array().map(Vec::as_slice)) {
            (None, _) => Ok((self.outcome)(value)),
            (Some(key), Some([same, value])) if same == key => Ok((self.outcome)(value.clone())),
            (Some(key), _) => Err(format!("the value is {value}, but this call needs [{key} VALUE]")),
        }
    }
}

fn translate(model: Model, function: &str, value: &Value) -> Option<(Value, Outcome)> {
    let done: Outcome = |_| json!("done");
    Some(match (model, function) {
        (Model::Register, "read" | "get") => (json!("read"), |value| json!({ "value": value })),
        (Model::Register, "write" | "put" | "set") => (json!({ "write": value }), done),
        (Model::Register, "cas") => (json!({ "cas": value }), |value| json!({ "swapped": value != false })),
        (Model::Kv | Model::String, "read" | "get") => {
            (json!("get"), |value| json!({ "value": text(&value) }))
        }
        (Model::Kv | Model::String, "write" | "put" | "set") => (json!({ "set": text(value) }), done),
        (Model::Kv, "del" | "delete") => (json!("del"), |value| json!({ "deleted": value })),
        (Model::Kv, "incr") => (json!("incr"), |value| json!({ "number": value })),
        (Model::String, "append") => (json!({ "append": text(value) }), done),
        (Model::List, "append") => (json!({ "append": value }), done),
        (Model::List, "read" | "get") => {
            (json!("read"), |items| json!({ "items": if items.is_null() { json!([]) } else { items } }))
        }
        (Model::Queue, "enqueue") => (json!({ "enqueue": value }), done),
        (Model::Queue, "dequeue") => (json!("dequeue"), |item| json!({ "item": item })),
        // Use the same holder id, 0, for everyone, because Jepsen's mutex has no owner. A Jepsen process gets
        // a new number after a timeout, and may then still release the lock that it took before.
        (Model::Lock, "acquire") => (json!({ "acquire": 0 }), |value| json!({ "acquired": value != false })),
        (Model::Lock, "release") => (json!({ "release": 0 }), |value| json!({ "released": value != false })),
        _ => return None,
    })
}

/// Turns a number into a string, for the models whose values are strings. Other values stay as they are.
pub(super) fn text(value: &Value) -> Value {
    if value.is_number() { value.to_string().into() } else { value.clone() }
}

/// The error message for a Jepsen function that `model` does not have. It suggests the models that do.
fn unknown(model: Model, function: &str) -> String {
    let option = |model: &Model| format!("--model {model:?}").to_lowercase();
    let all = <Model as clap::ValueEnum>::value_variants().iter();
    let others: Vec<_> =
        all.filter(|it| translate(**it, function, &Value::Null).is_some()).map(option).collect();
    if others.is_empty() {
        return format!("no model has the function `{function}`: `history --help` lists the models");
    }
    format!("{} has no function `{function}`: use {}", option(&model), others.join(" or "))
}
