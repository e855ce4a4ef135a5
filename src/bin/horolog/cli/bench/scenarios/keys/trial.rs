//! The phases that all shapes share, and their figures.

use anyhow::{Context as _, Result, ensure};
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::key_shape::KeyShape;
use crate::cli::bench::load::Load;
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::scenarios::background_traffic::BackgroundTraffic;
use crate::cli::bench::wait::{poll_until, sleep_until};
use crate::cli::bench::{BenchRun, FILL_TIMEOUT, MIB, cpu_per_task};
use horolog::api::response_types::TaskStats;
use horolog::model::Stage;

/// Default rate of the other application, in tasks per second.
const PROBE_RATE: f64 = 50.0;
/// The other application starts earlier, because its tasks have a delay.
const PROBE_HEAD_START: Duration = Duration::from_secs(2);
/// How long the other application may take to stop. It retries for as long as its node is down.
const PROBE_STOP_TIMEOUT: Duration = Duration::from_secs(120);
/// A drain has stalled if one hundredth of it takes longer than this.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
pub const GOAL_LATENESS: Duration = Duration::from_millis(250);
/// Goal for the time from a kill to ready, and for the lateness that the kill causes.
const GOAL_RESTART: Duration = Duration::from_secs(3);
const GOAL_PEAK_MIB: f64 = 512.0;

/// The measurement of one shape on one cluster.
pub struct Trial<'a> {
    pub bench: &'a mut BenchRun,
    pub target: &'a mut BenchCluster,
    /// The number of keys, queues or applications.
    pub names: u64,
    pub label: String,
    /// Covers every task except those of the other application.
    pub accounting: TaskAccounting,
    /// The number of tasks that are not meant to finish.
    pub blocked_tasks: u64,
    /// Receives the shape's webhooks, if it has any.
    pub sink: BenchReceiver,
    probe: BackgroundTraffic,
    probe_app: String,
    peak_before_kill: Option<u64>,
}

/// What a wait counts.
#[derive(Clone, Copy)]
pub enum Counter {
    /// The tasks of the shape's only application that are in this stage.
    Stage(Stage),
    /// The tasks that have reached [`Trial::sink`].
    Arrivals,
}

impl<'a> Trial<'a> {
    /// Starts the other application, and waits until its first tasks are due.
    pub async fn start(
        bench: &'a mut BenchRun,
        target: &'a mut BenchCluster,
        shape: KeyShape,
    ) -> Result<Trial<'a>> {
        let names = bench.args.pending.unwrap_or(shape.default_count());
        let label = format!("{names} {}, {}", shape.description(), target.size_label());
        bench.progress.step(&label);
        // The leader will be killed, and the other application submits to the first node.
        if target.voters > 1 && target.leader().await? == 1 {
            target.transfer_leadership().await?;
        }
        let app = bench.unique_app(shape.name());
        let probe_app = format!("{app}-calm");
        let probe = BackgroundTraffic::start(target, &probe_app, bench.rate(PROBE_RATE))?;
        sleep_until(Instant::now() + PROBE_HEAD_START).await;
        Ok(Trial {
            bench,
            target,
            names,
            label,
            accounting: TaskAccounting::new(&app),
            blocked_tasks: 0,
            sink: BenchReceiver::start()?,
            probe,
            probe_app,
            peak_before_kill: None,
        })
    }

    /// Submits `tasks` tasks, whose name placeholder takes each of the trial's names in turn.
    pub async fn submit(&mut self, mut load: Load, tasks: u64) -> Result<()> {
        load.spec.names = self.names;
        self.probe.start_window();
        let before = self.target.cpu_time_used();
        let stats = load.fill(tasks, FILL_TIMEOUT).run().await?;
        let cpu = cpu_per_task(before, self.target.cpu_time_used(), stats.created);
        self.accounting.add_load(&stats);
        let figure = self.figure("submits").value(stats.rate(), "/s");
        self.bench.report.add(figure.cpu(cpu));
        self.end_phase("while they are submitted", GOAL_LATENESS);
        let created = stats.created;
        ensure!(
            created == tasks,
            "only {created} of {tasks} tasks were accepted"
        );
        Ok(())
    }

    /// Leaves the cluster alone for the measurement time, before and after a restart.
    pub async fn idle_around_restart(&mut self) -> Result<()> {
        sleep_until(Instant::now() + self.bench.duration()).await;
        self.restart().await?;
        sleep_until(Instant::now() + self.bench.duration()).await;
        self.end_restart_phase();
        Ok(())
    }

    /// Ends the phase in which the tasks wait, kills the leader, and waits until it is ready again.
    pub async fn restart(&mut self) -> Result<()> {
        let leader = self.target.leader().await?;
        self.peak_before_kill = self.target.peak_memory();
        self.end_phase("while they wait", GOAL_LATENESS);
        let begin = Instant::now();
        self.target.kill(leader).await?;
        self.target.restart(leader)?;
        self.target.wait_ready().await?;
        self.report_duration("from kill to ready", begin.elapsed(), GOAL_RESTART);
        Ok(())
    }

    pub fn end_restart_phase(&mut self) {
        self.end_phase("after a kill", GOAL_RESTART);
    }

    /// Waits until `counter` has counted a task for each name, and reports the rate as `what`.
    pub async fn drain(&mut self, what: &str, counter: Counter) -> Result<()> {
        let before = self.target.cpu_time_used();
        let begin = Instant::now();
        let outcome = self.wait_for(counter, self.names).await;
        if outcome.is_ok() {
            let rate = self.names as f64 / begin.elapsed().as_secs_f64();
            let cpu = cpu_per_task(before, self.target.cpu_time_used(), self.names);
            let figure = self.figure(what).value(rate, "/s");
            self.bench.report.add(figure.cpu(cpu));
        }
        self.end_phase(&format!("during the {what}"), GOAL_LATENESS);
        outcome.with_context(|| format!("the {what} did not finish"))
    }

    /// Waits until `counter` reaches `goal`, and fails if it stalls.
    pub async fn wait_for(&self, counter: Counter, goal: u64) -> Result<()> {
        let mut reached = 0;
        while reached < goal {
            let earlier = reached;
            let milestone = goal.min(earlier + goal.div_ceil(100));
            let passed = async || {
                reached = self.count(counter).await?;
                Ok((reached >= milestone).then_some(()))
            };
            let passed = poll_until(STALL_TIMEOUT, passed).await?;
            ensure!(
                passed.is_some(),
                "stalled at {reached} of {goal} tasks, up from {earlier} in {STALL_TIMEOUT:?}"
            );
        }
        Ok(())
    }

    pub async fn count(&self, counter: Counter) -> Result<u64> {
        Ok(match counter {
            Counter::Stage(stage) => {
                in_stage(&self.target.stats(&self.accounting.app).await?, stage)
            }
            Counter::Arrivals => self.sink.tasks(),
        })
    }

    pub fn figure(&self, what: &str) -> Measurement {
        Measurement::new("keys", format!("{what}, {}", self.label))
    }

    /// Reports the other application's lateness since the previous phase ended.
    fn end_phase(&mut self, phase: &str, goal: Duration) {
        let late = self.probe.overdue().max(self.probe.window().max_lateness);
        self.probe.start_window();
        self.report_duration(&format!("max lateness {phase}"), late, goal);
    }

    fn report_duration(&mut self, what: &str, duration: Duration, goal: Duration) {
        let figure = self.figure(what).value(duration.as_secs_f64() * 1e3, "ms");
        let text = format!("≤ {} ms", goal.as_millis());
        self.bench.report.add(figure.goal(text, duration <= goal));
    }

    pub fn report_peak_memory(&mut self) {
        if let Some(bytes) = self.peak_before_kill.max(self.target.peak_memory()) {
            let peak = bytes as f64 / MIB;
            let figure = self.figure("peak memory per node").value(peak, "MiB");
            let text = format!("≤ {GOAL_PEAK_MIB} MiB");
            self.bench
                .report
                .add(figure.goal(text, peak <= GOAL_PEAK_MIB));
        }
    }

    /// Stops the other application, and checks that exactly the runnable tasks have finished.
    pub async fn reconcile(mut self) -> Result<()> {
        let probe = tokio::time::timeout(PROBE_STOP_TIMEOUT, self.probe.stop()).await;
        let probe = probe.context("the other application cannot submit")??;
        let runnable = self.accounting.submitted - self.blocked_tasks;
        let all_done = async || {
            let done = in_stage(&total_stats(self.target).await?, Stage::Done);
            Ok((done >= runnable + probe.submitted).then_some(()))
        };
        // After a timeout, the counts below show what is missing.
        poll_until(STALL_TIMEOUT, all_done).await?;

        let mut stats = total_stats(self.target).await?;
        for (stage, count) in self.target.stats(&self.probe_app).await?.tasks {
            let total = stats.tasks.entry(stage).or_default();
            *total = total.saturating_sub(count);
        }
        let mut calm = TaskAccounting::new(&self.probe_app);
        calm.submitted = probe.submitted;
        calm.add_arrivals(&probe.sink.arrivals());
        self.bench.reconcile_finished(self.target, calm).await?;

        self.accounting.add_arrivals(&self.sink.arrivals());
        let accounting = self.accounting.reconcile(&stats);
        let done = accounting.done;
        self.bench.report.add_accounting(accounting);
        ensure!(
            done == runnable,
            "{done} tasks are done, but {runnable} were runnable"
        );
        Ok(())
    }
}

/// Returns the task counts of all applications together.
async fn total_stats(target: &BenchCluster) -> Result<TaskStats> {
    target.server.get("/v1/stats").await?.parse()
}

fn in_stage(stats: &TaskStats, stage: Stage) -> u64 {
    stats.tasks.get(stage.name()).copied().unwrap_or(0)
}
