//! Formats of the DNS.
//!
//! | module | purpose |
//! |---|---|
//! | [`names`] | defines domain names |
//! | [`wire`] | parses queries and writes responses |
//! | [`zonefile`] | parses zone files |
//! | [`dnssec`] | holds the keys of signed zones, caches signatures, and computes the spans of denials |

pub mod dnssec;
pub mod names;
pub mod wire;
pub mod zonefile;
