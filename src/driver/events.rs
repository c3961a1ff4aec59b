//! The awaitable interface of [`events`](crate::events).
