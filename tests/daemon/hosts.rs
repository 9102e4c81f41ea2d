//! Host names as operators see them: `explain`, `check`, the status and directives.

mod answer_counts;
mod commands;
mod domain;
mod invalid_input;
mod refused_lists;
