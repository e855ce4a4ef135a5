//! Restores a backup with the product's code, and starts a simulated node on the result.

use std::error::Error;
use std::pin::pin;

use futures::FutureExt;
use horolog::log::sim_disk::Dice;
use horolog::model::Time;
use horolog::raft::{self, Timing};
use horolog::state::Unpacked;
use serde_json::Value;

use crate::clients::backup::{self, Backup};
use crate::disk::Disks;
use crate::driver::Driver;
use crate::machine::{EPOCH_US, Machine, Site};
use crate::wires::Wires;
use crate::world::TICK_US;

const INSPECT_TIMEOUT_MS: u64 = 15_000;

/// Returns the `restore` record. The new cluster shares clock and receivers with the original.
pub fn drill(original: &Site, backup: &Backup, dice: &mut Dice) -> Value {
    let site = Site {
        nodes: 1,
        timing: Timing::Fast,
        wires: Wires::new(dice.roll()),
        dir: original
            .dir
            .join(format!("restored-{}", original.truth.us())),
        ..original.clone()
    };
    backup.record(restore(&site, backup, dice).map_err(|error| error.to_string()))
}

fn restore(site: &Site, backup: &Backup, dice: &mut Dice) -> Result<(u64, Value), Box<dyn Error>> {
    let mut machine = Machine::new(site, 1, Dice::new(dice.roll()));
    let dir = machine.shared.dir();
    std::fs::create_dir_all(&dir)?;
    let unpacked = Unpacked::open(&backup.bytes[..])?;
    let index = unpacked.contents.index;
    let now = Time((EPOCH_US + site.truth.us()) / 1_000);
    let ids = [dice.roll(), dice.roll()].map(u128::from);
    raft::restore(&dir, 1, unpacked, (&"restore".into(), now), ids).map_err(|e| e.to_string())?;
    machine.install(Disks::load(&dir)?);
    machine.start();

    let mut driver = Driver::new(site.truth.clone());
    let mut env = driver.env(dice);
    let mut inspection = pin!(backup::inspect(&mut env, INSPECT_TIMEOUT_MS));
    loop {
        site.truth.set(site.truth.us() + TICK_US);
        site.wires.tick(site.truth.us());
        machine.tick();
        if let Some(found) = inspection.as_mut().now_or_never() {
            return Ok((index, found?));
        }
        driver.tick(std::slice::from_ref(&machine));
    }
}
