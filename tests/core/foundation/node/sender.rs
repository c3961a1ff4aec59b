//! A machine that sends whatever it is given.

use std::marker::PhantomData;

use quorate::machine::{Context, Input, InputOf, Machine, Never};

use crate::fixture::TWO;

/// Sends each request to the second node.
pub struct Sender<M>(pub PhantomData<M>);

impl<M: PartialEq> Machine for Sender<M> {
    type Config = ();
    type Message = M;
    type Timer = Never;
    type Request = M;
    type Cell = ();
    type Entry = ();
    type Notice = ();

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if let Input::Request(message) = input {
            cx.send(TWO, message);
        }
    }
}
