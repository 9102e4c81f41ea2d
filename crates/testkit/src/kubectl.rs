//! Calls of kubectl.

use std::path::{Path, PathBuf};

use crate::cluster::testbed_directory;
use crate::namespace::NetworkNamespace;
use crate::process::{command_in, run_to_end};

/// kubectl of the test bed, for one user of one cluster.
pub(crate) struct Kubectl<'a> {
    pub kubeconfig: PathBuf,
    /// Directory of the cluster, in which kubectl keeps its cache.
    pub directory: &'a Path,
    /// Network namespace from which the API server is reachable.
    pub namespace: Option<&'a NetworkNamespace>,
}

impl Kubectl<'_> {
    /// Returns the standard output, or an error with the arguments and the standard error.
    pub fn run(&self, arguments: &[&str], input: &str) -> Result<String, String> {
        // The words after `--` are a command for a Pod, so the options must precede them.
        let count = arguments.iter().take_while(|word| **word != "--").count();
        let (arguments, in_pod) = arguments.split_at(count);
        let mut command = command_in(self.namespace, &testbed_directory().join("kubectl"), arguments);
        command.arg("--kubeconfig").arg(&self.kubeconfig);
        command.arg("--cache-dir").arg(self.directory.join("kubectl-cache"));
        command.arg("--request-timeout=60s").args(in_pod);
        run_to_end(&mut command, input).map_err(|error| format!("kubectl {}: {error}", arguments.join(" ")))
    }

    /// Applies any number of YAML documents.
    pub fn apply(&self, manifests: &str) -> Result<(), String> {
        // For existing objects, a patch from the OpenAPI schema would double the CPU time of kubectl.
        self.run(&["apply", "--openapi-patch=false", "--filename=-"], manifests).map(drop)
    }
}
