//! Receiver faults: the sink responds slowly, with errors, with malformed responses, or not at all.

use serde_json::json;

use super::{ActiveFault, FaultError};
use crate::rng::Rng;
use crate::test_cluster::TestCluster;
use crate::webhook_sink::{RECEIVER_FAULTS, ReceiverFault};

fn inject(
    cluster: &mut TestCluster,
    faults: Vec<ReceiverFault>,
) -> Result<ActiveFault, FaultError> {
    let detail = format!("{faults:?}").to_lowercase();
    cluster.sink.set_faults(faults);
    Ok(ActiveFault::new(
        vec![],
        json!(detail),
        |cluster| match cluster.sink.set_faults(vec![]) {
            0 => Err("no delivery arrived during the fault".into()),
            times => Ok(json!({ "times": times })),
        },
    ))
}

pub fn misbehaving(cluster: &mut TestCluster, _: &mut Rng) -> Result<ActiveFault, FaultError> {
    inject(cluster, RECEIVER_FAULTS.to_vec())
}

pub fn hanging(cluster: &mut TestCluster, _: &mut Rng) -> Result<ActiveFault, FaultError> {
    inject(cluster, vec![ReceiverFault::Hang])
}
