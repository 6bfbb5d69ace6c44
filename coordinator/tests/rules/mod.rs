//! Tests of the coordinator's decisions. Each delivers constructed replies and checks the resulting messages.

mod answers;
mod blames;
mod computations;
mod filling;
mod invalidation;
mod lookups;
mod paths;
mod privileged;
mod queues;
mod reads;
mod recovery;
mod stage;
mod unknown_format;
mod waits;
