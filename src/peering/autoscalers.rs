//! Selection of the autoscalers that peers get.
//!
//! The status of every autoscaler changes about every 15 s, and most belong to no DNS name. So the copy does not follow
//! single changes. It is compared with the needed autoscalers in one batch.

use std::collections::{BTreeMap, BTreeSet};

use signpost_core::control::Control;
use signpost_core::index::{Object, ObjectKey};
use signpost_core::load::STEP_INTERVAL;
use signpost_core::model::{Autoscaler, AutoscalerAnnotation, ClusterId, Moment, ServiceKey};
use signpost_core::pacing::paced;

/// Schedule and inputs of the batches of autoscalers.
#[derive(Default)]
pub(super) struct AutoscalerBatches {
    /// Time of the next batch.
    due: Moment,
    /// Services in the copy whose annotation names an autoscaler. The index has them before their names are compiled.
    annotated: BTreeMap<ObjectKey, ServiceKey>,
}

impl AutoscalerBatches {
    /// Makes the next batch due at once, because all autoscalers may have been replaced.
    pub fn expedite(&mut self) {
        self.due = Moment::default();
    }

    /// Records whether the Service `key` names an autoscaler. `object` is `None` if the copy does not have the Service.
    pub fn note_service(&mut self, key: &ObjectKey, object: Option<&Object>) {
        if let Some(Object::Service(service)) = object
            && let Some(AutoscalerAnnotation::Named(_)) = service.autoscaler.as_deref()
        {
            // Readers report an annotation as wrong until its autoscaler has arrived.
            if self.annotated.insert(key.clone(), service.key.clone()).is_none() {
                self.expedite();
            }
        } else {
            self.annotated.remove(key);
        }
    }

    /// Returns the reduced autoscalers of all Services that a name needs; `None` if no batch is due.
    pub fn take_due(&mut self, control: &Control, cluster: ClusterId) -> Option<BTreeMap<ObjectKey, Autoscaler>> {
        if control.now() < self.due {
            return None;
        }
        self.due = control.now() + STEP_INTERVAL;

        let mut services = BTreeSet::from_iter(self.annotated.values().cloned());
        services.extend(paced(control.loads().autoscalers(cluster)).flat_map(Autoscaler::possible_services));
        let mut batch = BTreeMap::new();
        for service in paced(services) {
            let Some(workload) = control.index().workload(cluster, &service) else { continue };
            let annotation = workload.autoscaler.as_ref();
            let Ok(autoscaler) = control.loads().autoscaler_of(cluster, &service, annotation) else { continue };
            let key = ObjectKey::new(&autoscaler.namespace, &autoscaler.name);
            let reduced = Autoscaler {
                pod_millicores: autoscaler.pod_millicores.map(round_to_two_digits),
                ready_pods: workload.ready_pods(),
                ..autoscaler.clone()
            };
            if annotation.is_some() {
                batch.insert(key, reduced);
            } else {
                // Other metrics only count for a Service that names the autoscaler.
                batch.entry(key).or_insert(Autoscaler { other_load: None, load_per_replica: None, ..reduced });
            }
        }
        Some(batch)
    }
}

/// Rounds to two significant digits. The size of a pod follows from two rounded measurements, so it differs in each status.
fn round_to_two_digits(number: u32) -> u32 {
    let unit = 10_u32.pow(number.max(10).ilog10() - 1);
    number.saturating_add(unit / 2) / unit * unit
}
