//! `horolog top`: a live terminal dashboard of the cluster.
//!
//! `sampler` polls the nodes, `statistics` derives rates and totals from the samples, `render` lays
//! them out as text, and `terminal` controls the screen and keyboard.

mod dashboard;
mod render;
mod sampler;
mod terminal;

use anyhow::{Result, bail};
use clap::Args;
use std::collections::VecDeque;
use std::io::{IsTerminal as _, stdout};
use std::time::Duration;

use super::client::{ApiClient, ClientArgs};
use super::output::{print_data, print_line};
use dashboard::Dashboard;
use horolog::model::Span;
use render::{ScreenSize, SortOrder, render_dashboard};
use sampler::{ClusterSample, Sampler};
use terminal::{Terminal, TerminalEvent};

/// Sliding window over which rates are computed.
const RATE_WINDOW: Duration = Duration::from_secs(10);
/// When the dashboard is printed only once, rates are computed from two samples taken this far
/// apart.
const ONE_SHOT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum refresh interval. Polling faster would itself load the cluster.
const INTERVAL_MIN: Span = Span(200);

#[derive(Debug, Args)]
pub struct TopArgs {
    /// Refresh interval.
    #[arg(long, value_name = "DURATION", value_parser = parse_interval, default_value = "2s")]
    every: Span,
    /// Print the dashboard once and exit, as when the output is not a terminal.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    remote: ClientArgs,
}

fn parse_interval(text: &str) -> Result<Span> {
    match Span::from_text(text)? {
        span if span < INTERVAL_MIN => bail!("must be at least {INTERVAL_MIN}"),
        span => Ok(span),
    }
}

/// Shows the dashboard until the user quits.
///
/// # Errors
/// Fails if the first sample fails. Later errors are shown in the footer.
pub async fn run(args: TopArgs) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    let mut sampler = Sampler::new(server, &args.remote);
    let mut samples = VecDeque::from([sampler.sample().await?]);
    if args.once || args.remote.json || !stdout().is_terminal() {
        #[allow(clippy::disallowed_methods)] // Rates need two samples some time apart.
        tokio::time::sleep(ONE_SHOT_INTERVAL).await;
        samples.push_back(sampler.sample().await?);
        let view = Dashboard::between(&samples);
        if args.remote.json {
            print_data(&serde_json::to_string(&view)?)
        } else {
            render_dashboard(&view, SortOrder::default(), ScreenSize::for_pipe())
                .iter()
                .for_each(|row| print_line(row.text.trim_end()))
        }
        return Ok(());
    }
    run_live(&mut sampler, samples, args.every).await
}

async fn run_live(
    sampler: &mut Sampler,
    mut samples: VecDeque<ClusterSample>,
    interval: Span,
) -> Result<()> {
    let mut screen = Terminal::open()?;
    let mut order = SortOrder::default();
    let mut paused = false;
    let mut last_error = None;
    let mut ticks = tokio::time::interval(interval.std());
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks.tick().await;
    loop {
        let mut rows = render_dashboard(&Dashboard::between(&samples), order, screen.size());
        rows.push(render::footer(order, paused, last_error.as_deref()));
        screen.draw(&rows)?;
        let sampled = tokio::select! {
            event = screen.next_event() => {
                match event {
                    TerminalEvent::Quit => return Ok(()),
                    TerminalEvent::Sort => order = order.next(),
                    TerminalEvent::Pause => paused = !paused,
                    TerminalEvent::Resized => {}
                }
                continue;
            }
            sampled = async { ticks.tick().await; sampler.sample().await }, if !paused => sampled,
        };
        match sampled {
            Ok(sample) => {
                last_error = None;
                samples.push_back(sample);
                let newest = samples.back().map_or(Duration::ZERO, |last| last.at);
                while samples.len() > 2 && newest.saturating_sub(samples[1].at) >= RATE_WINDOW {
                    samples.pop_front();
                }
            }
            Err(error) => last_error = Some(format!("{error:#}")),
        }
    }
}
