//! Keys and configurations of peers on the loopback interface.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::signpost::{MemberSource, Setup, program};

/// Directory with keys. They are numbered like the clusters, and created on first use.
pub struct PeerKeys(TempDir);

impl Default for PeerKeys {
    fn default() -> PeerKeys {
        PeerKeys(tempfile::tempdir().expect("the temporary directory is writable"))
    }
}

impl PeerKeys {
    /// Returns the path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn public(&self, number: usize) -> String {
        let output = Command::new(program()).args(["keys", "peer"]).arg(self.path(&format!("{number}.key"))).output();
        let output = output.expect("the program starts");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Returns the section `peering` of a cluster. `serving` has its listening address and its kubeconfig.
    pub fn section(&self, own: usize, serving: Option<(SocketAddr, &Path)>) -> String {
        let serving = serving.map(|(address, file)| format!(", address: '{address}', kubeconfig: {file:?}"));
        format!("peering: {{key: {:?}{}}}\n", self.path(&format!("{own}.key")), serving.unwrap_or_default())
    }

    /// Returns the configuration of `cluster-1`, which serves the API server in `kubeconfig` at `address`. Without a
    /// kubeconfig, returns that of `cluster-2`, which only reads this address.
    pub fn setup(&self, address: SocketAddr, kubeconfig: Option<&Path>) -> Setup {
        let sources = vec![MemberSource::Peer(Some(address), self.public(1)), MemberSource::Peer(None, self.public(2))];
        let sections = self.section(if kubeconfig.is_some() { 1 } else { 2 }, Some(address).zip(kubeconfig));
        Setup { sections, ..Setup::new(sources) }
    }
}
