//! Tests of the holder's decisions. Each judges by the emulated machine, and by the status that a leader would get.

#![cfg(test)]

mod obstacles;
mod random_walk;
mod release;
mod rig;
mod strays;
mod supervision;
mod take_over;
