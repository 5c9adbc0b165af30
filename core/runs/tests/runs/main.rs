//! Durable functions on the real state machines of keys and streams. The tests act as the workers.

mod children;
mod lifetime;
mod outages;
mod steps;
mod waits;
mod world;
