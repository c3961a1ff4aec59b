//! Lets one machine run inside another, by translating the inner machine's effects into the outer machine's.

use super::{Context, EffectOf, Machine};
use crate::time::Time;

/// The context of a machine inside another one, `Outer`. Passes each effect of the inner machine to `emit`, which
/// translates it into effects of the outer one.
///
/// It forwards the clock and the choices. It also tells the inner machine whether it may generate random ids,
/// which a model check forbids; a hand-written [`Context`] would not forward that. If the inner machine has
/// peers, also call [`with_encoding`](Self::with_encoding). `models/tests/user_checks/wrapped_raft.rs`
/// wraps Raft in this way.
///
/// The outer [`Machine`] must also forward `origin`, `admit_message`, `is_urgent`, `member_address`,
/// `configured_node`, `seed_config` and `fit_to_messages` to the inner one. An event loop needs these
/// methods, but a model check cannot tell that they are missing. If it talks to nodes that run the plain
/// machine, also forward `CAPABILITIES` and `for_peer`, or those nodes take it for an old release.
#[allow(missing_debug_implementations, reason = "it contains a closure")]
pub struct InnerContext<'a, Outer: Machine, Cx, F, M> {
    cx: &'a mut Cx,
    emit: F,
    wrap: Option<fn(M) -> Outer::Message>,
    has_message_limit: bool,
}

impl<'a, Outer: Machine, Cx: Context<Outer>, F, M> InnerContext<'a, Outer, Cx, F, M> {
    /// Wraps the context `cx` of the outer machine.
    pub const fn new<E>(cx: &'a mut Cx, emit: F) -> Self
    where
        F: FnMut(E, &mut Cx),
    {
        Self { cx, emit, wrap: None, has_message_limit: false }
    }

    /// Forwards [`Context::can_encode`] and the limit of messages, with `wrap` around the inner machine's message.
    #[must_use]
    pub const fn with_encoding(mut self, wrap: fn(M) -> Outer::Message) -> Self {
        self.wrap = Some(wrap);
        self.has_message_limit = true;
        self
    }

    /// Hides the size limit for messages from the inner machine. Use this if its messages may be addressed to
    /// other machines inside the outer one, and so never cross the network.
    #[must_use]
    pub const fn without_message_limit(mut self) -> Self {
        self.has_message_limit = false;
        self
    }
}

impl<Inner, Outer, Cx, F> Context<Inner> for InnerContext<'_, Outer, Cx, F, Inner::Message>
where
    Inner: Machine,
    Outer: Machine,
    Cx: Context<Outer>,
    F: FnMut(EffectOf<Inner>, &mut Cx),
{
    fn now(&self) -> Time {
        self.cx.now()
    }

    fn choose(&mut self, upto: u32) -> u32 {
        self.cx.choose(upto)
    }

    fn emit(&mut self, effect: EffectOf<Inner>) {
        (self.emit)(effect, self.cx);
    }

    fn can_draw(&self) -> bool {
        self.cx.can_draw()
    }

    fn can_encode(&self, message: &dyn Fn() -> Inner::Message) -> bool {
        self.wrap.is_none_or(|wrap| self.cx.can_encode(&|| wrap(message())))
    }

    fn max_message_bytes(&self) -> usize {
        if self.has_message_limit { self.cx.max_message_bytes() } else { usize::MAX }
    }

    fn encoded_bytes(&self, message: &dyn Fn() -> Inner::Message) -> Option<usize> {
        let wrap = self.wrap.filter(|_| self.has_message_limit)?;
        self.cx.encoded_bytes(&|| wrap(message()))
    }
}
