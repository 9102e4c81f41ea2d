//! Host names with other name servers, a browser and probes.

mod domain;
mod dump;
mod page;
mod probes;
