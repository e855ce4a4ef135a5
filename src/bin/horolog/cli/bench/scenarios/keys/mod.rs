//! `horolog bench keys`: very many ordered keys, queues or applications must neither exhaust a node
//! nor delay other work.
//!
//! Each shape gets a new cluster, on which another application runs throughout:
//!
//! ```text
//! ordered, queues, apps    submit ─► wait ─► kill and restart ─► drain
//! blocked                  submit ─► block ─► healthy key ─► kill and restart ─► healthy key
//! ```

mod apps;
mod blocked;
mod queues;
mod trial;
mod workers;

use anyhow::Result;
use clap::ValueEnum as _;

use crate::cli::bench::BenchRun;
use crate::cli::bench::key_shape::KeyShape;
use crate::cli::block_on;
use trial::Trial;

pub fn run(bench: &mut BenchRun) -> Result<()> {
    let shapes = match &bench.args.shape[..] {
        [] => KeyShape::value_variants().to_vec(),
        chosen => chosen.to_vec(),
    };
    let sizes = bench.nodes(&[1]);
    bench.progress.add_steps(sizes.len() * shapes.len());
    for size in sizes {
        for shape in &shapes {
            block_on(measure(bench, size, *shape))?;
        }
    }
    Ok(())
}

/// A shape that fails invalidates the run, but keeps its figures so far and lets the others run.
async fn measure(bench: &mut BenchRun, size: u16, shape: KeyShape) -> Result<()> {
    let mut target = bench.cluster(size, Vec::new()).await?;
    let mut trial = Trial::start(bench, &mut target, shape).await?;
    let label = trial.label.clone();
    let mut outcome = match shape {
        KeyShape::Ordered => queues::measure_ordered_keys(&mut trial).await,
        KeyShape::Queues => queues::measure_queues(&mut trial).await,
        KeyShape::Apps => apps::measure(&mut trial).await,
        KeyShape::Blocked => blocked::measure(&mut trial).await,
    };
    trial.report_peak_memory();
    if outcome.is_ok() {
        outcome = trial.reconcile().await;
    }
    if let Err(error) = outcome {
        bench.report.problems.push(format!("{label}: {error:#}"));
    }
    target.stop().await;
    Ok(())
}
