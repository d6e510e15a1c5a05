//! Tests of the holder's decisions. Each judges by the emulated machine, and by the status that a leader would get.

#![cfg(test)]

mod additions;
mod address_order;
mod checks;
mod dependencies;
mod gate;
mod lease;
mod life_cycle;
mod lvm;
mod neighbours;
mod obstacles;
mod parts;
mod random_walk;
mod release;
mod rig;
mod strays;
mod supervision;
mod take_over;
mod upgrade;
