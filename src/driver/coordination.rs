//! The awaitable interface of [`coordination`](crate::coordination).
