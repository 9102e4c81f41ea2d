//! Tests of the files for installation and operation: manifests, chart, image, alerts and dashboard.

mod chart;
mod federation_install;
mod image;
mod manifests;
mod monitoring;
mod production;
mod release;
