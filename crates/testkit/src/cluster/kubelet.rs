//! Pods of Signpost for which `kubectl port-forward` and `kubectl exec` lead to processes on this machine.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value, json};

use super::{Cluster, START_TIMEOUT, User};
use crate::namespace::NetworkNamespace;
use crate::process::{Process, ProcessOptions};
use crate::{free_port, loopback, wait_for};

/// Name of the node, and of the admission policy.
const NAME: &str = "kubelet";
const ADMIN_PORT: u16 = 8055;

/// kwok as the kubelet of its own node. A cluster can have one at a time. Dropping it deletes the node and its Pods.
pub struct Kubelet<'c> {
    cluster: &'c Cluster,
    /// Objects to delete, as `KIND/NAME`.
    objects: Vec<String>,
    process: Process,
}

/// Process that stands for a Pod of the chart in the namespace `signpost`.
pub struct PodProcess<'a> {
    pub name: &'a str,
    /// Mode of the chart, such as `serve`.
    pub component: &'a str,
    /// Address to which the port `admin` leads.
    pub admin: SocketAddr,
    /// Network namespace that has this address.
    pub namespace: Option<&'a NetworkNamespace>,
    /// Words that replace `/signpost` in the commands of `kubectl exec`.
    pub command: Vec<String>,
}

impl<'c> Kubelet<'c> {
    /// Creates the Pods, and waits until they are ready and accept commands.
    pub fn start(cluster: &'c Cluster, pods: &[PodProcess<'_>]) -> Kubelet<'c> {
        let directory = cluster.directory.path();
        let port = free_port();
        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": NAME},
            "status": {
                // kwok replaces the list unless it has both types.
                "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}, {"type": "Hostname", "address": "127.0.0.1"}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
            },
        });
        cluster.apply_mutating_policies(
            &(exec_policy(directory) + &documents(pods.iter().map(PodProcess::manifest).chain([node]))),
        );
        pods.iter().for_each(|pod| pod.write_program(directory));
        let rules = documents(pods.iter().flat_map(PodProcess::kwok_rules));
        fs::write(directory.join("kubelet.yaml"), rules).expect("the directory is writable");
        let mut arguments = vec![
            format!("--kubeconfig={}", cluster.kubeconfig_for(User::Admin).display()),
            format!("--manage-single-node={NAME}"),
            format!("--server-address={}", loopback(port)),
            format!("--node-port={port}"),
            "--node-ip=127.0.0.1".to_owned(),
            "--config=kubelet.yaml".to_owned(),
        ];
        arguments.extend(cluster.programs.stages().iter().map(|stage| format!("--config={}", stage.display())));
        let program = &cluster.programs.kwok;
        let process = Process::start(ProcessOptions { name: NAME, program, arguments, directory, namespace: None });
        let objects = pods.iter().map(|pod| format!("pod/{}", pod.name)).chain([format!("node/{NAME}")]).collect();
        let kubelet = Kubelet { cluster, objects, process };
        wait_for("a command in a Pod", START_TIMEOUT, || {
            kubelet.process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            kubelet.kubectl(&["wait", "--for=condition=Ready"])?;
            cluster.try_kubectl(&["-n", "signpost", "exec", pods[0].name, "--", "/signpost", "--version"])
        });
        kubelet
    }

    /// Runs kubectl for the node and all its Pods.
    fn kubectl(&self, words: &[&str]) -> Result<String, String> {
        let objects = Vec::from_iter(self.objects.iter().map(String::as_str));
        self.cluster.try_kubectl(&[words, &["-n", "signpost"], &objects].concat())
    }
}

impl Drop for Kubelet<'_> {
    fn drop(&mut self) {
        // The test may have stopped the API server.
        let _ = self.kubectl(&["delete", "--force", "--wait=false"]);
    }
}

impl PodProcess<'_> {
    /// Returns a Pod that meets the Pod Security Standard `restricted`.
    fn manifest(&self) -> Value {
        let labels = json!({"app.kubernetes.io/name": "signpost", "app.kubernetes.io/component": self.component});
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": self.name, "namespace": "signpost", "labels": labels},
            "spec": {
                "nodeName": NAME,
                "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
                "containers": [{
                    "name": "signpost", "image": "none", "ports": [{"name": "admin", "containerPort": ADMIN_PORT}],
                    "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                }],
            },
        })
    }

    fn kwok_rules(&self) -> [Value; 2] {
        let address = self.admin.ip();
        let port = self.admin.port();
        let forward = match self.namespace {
            None => json!({"ports": [ADMIN_PORT], "target": {"address": address, "port": port}}),
            Some(namespace) => {
                let relay = format!("exec 3<>/dev/tcp/{address}/{port} || exit; cat <&0 >&3 & cat <&3; kill $!; true");
                let command = [namespace.command_prefix(), vec!["bash".into(), "-c".into(), relay]].concat();
                json!({"ports": [ADMIN_PORT], "command": command})
            }
        };
        let metadata = json!({"name": self.name, "namespace": "signpost"});
        [("PortForward", json!({"forwards": [forward]})), ("Exec", json!({"execs": [{"local": {}}]}))]
            .map(|(kind, spec)| json!({"apiVersion": "kwok.x-k8s.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec}))
    }

    fn write_program(&self, directory: &Path) {
        let words = Vec::from_iter(self.command.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))));
        let file = directory.join(format!("pod-{}", self.name));
        fs::write(&file, format!("#!/bin/sh\nexec {} \"$@\"\n", words.join(" ")))
            .and_then(|()| fs::set_permissions(&file, fs::Permissions::from_mode(0o755)))
            .expect("the directory is writable");
    }
}

fn documents(objects: impl Iterator<Item = Value>) -> String {
    Vec::from_iter(objects.map(|object| format!("---\n{object}\n"))).concat()
}

/// Returns a policy that replaces `/signpost`, which only the image has, by the Pod's program in `directory`.
fn exec_policy(directory: &Path) -> String {
    format!(
        r#"
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {{name: {NAME}}}
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules: [{{apiGroups: [''], apiVersions: [v1], operations: [CONNECT], resources: [pods/exec]}}]
  matchConditions: [{{name: program, expression: 'object.command[0] == "/signpost"'}}]
  mutations:
  - patchType: JSONPatch
    jsonPatch: {{expression: '[JSONPatch{{op: "replace", path: "/command/0", value: "{}/pod-" + request.name}}]'}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {{name: {NAME}}}
spec: {{policyName: {NAME}}}
"#,
        directory.display()
    )
}
