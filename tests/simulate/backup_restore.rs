//! Restores a backup with the product's code, and starts a simulated node on the result.

use std::error::Error;
use std::pin::pin;

use futures::FutureExt;
use horolog::model::{Span, Time};
use horolog::raft::{self, TimingProfile};
use horolog::rng::SplitMix64;
use horolog::state::BackupReader;
use serde_json::Value;

use crate::clients::backup::{self, Backup};
use crate::disk::Disks;
use crate::machine::{EPOCH_US, Machine, SimContext, uniform_retention};
use crate::network::SimNetwork;
use crate::simulation::TICK_US;
use crate::stateful_client_driver::ClientDriver;

const INSPECT_TIMEOUT_MS: u64 = 15_000;

/// Restores `backup` into a new simulated cluster, and returns a JSON description of that cluster's
/// contents for the backup checker. The new cluster shares the clock and webhook receivers of the
/// original.
pub fn restore_and_inspect(original: &SimContext, backup: &Backup, rng: &mut SplitMix64) -> Value {
    let context = SimContext {
        retention: uniform_retention(Span::hours(1)),
        nodes: 1,
        timing: TimingProfile::Fast,
        network: SimNetwork::new(rng.next_u64()),
        dir: original
            .dir
            .join(format!("restored-{}", original.true_time.us())),
        ..original.clone()
    };
    backup.record(restore(&context, backup, rng).map_err(|error| error.to_string()))
}

fn restore(
    context: &SimContext,
    backup: &Backup,
    rng: &mut SplitMix64,
) -> Result<(u64, Value), Box<dyn Error>> {
    let mut machine = Machine::new(context, 1, SplitMix64::new(rng.next_u64()));
    let dir = machine.shared.dir();
    std::fs::create_dir_all(&dir)?;
    let unpacked = BackupReader::open(&backup.bytes[..])?;
    let index = unpacked.contents.index;
    let now = Time((EPOCH_US + context.true_time.us()) / 1_000);
    let ids = [rng.next_u64(), rng.next_u64()].map(u128::from);
    raft::restore(&dir, 1, unpacked, (&"restore".into(), now), ids).map_err(|e| e.to_string())?;
    machine.install(Disks::load(&dir)?);
    machine.start();

    let mut driver = ClientDriver::new(context.true_time.clone());
    let mut env = driver.env(rng);
    let mut inspection = pin!(backup::inspect(&mut env, INSPECT_TIMEOUT_MS));
    loop {
        context.true_time.set(context.true_time.us() + TICK_US);
        context.network.tick(context.true_time.us());
        machine.tick();
        if let Some(inspected) = inspection.as_mut().now_or_never() {
            return Ok((index, inspected?));
        }
        driver.tick(std::slice::from_ref(&machine));
    }
}
