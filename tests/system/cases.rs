//! The cases of `tests/cases/` with a real API server, validating resolvers and AF_XDP.

mod api_server;
mod signed;
mod xdp;
