//! Lays out the `top` dashboard as text rows that fit the screen.

use crate::cli::output::table::{DEFAULT_WIDTH, render_table};
use crate::cli::output::{escape_inline, plural};
use horolog::model::Stage;

use super::dashboard::{AppSummary, Dashboard, OPEN_STAGES, UpcomingRun, WAITING_STAGES};

/// Number of summary rows above the tables.
const SUMMARY_ROWS: usize = 4;
/// Rows that each table needs besides its data: a blank row and the header.
const TABLE_OVERHEAD: usize = 2;
/// Rows that each table gets before the remaining space is shared out.
const ROWS_INITIAL: usize = 3;
/// Maximum rows per table when the height is unlimited.
const PIPE_ROWS_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowStyle {
    Plain,
    Heading,
    /// Highlights a problem that needs attention.
    Alarm,
}

#[derive(Clone, Debug)]
pub struct ScreenRow {
    pub text: String,
    pub style: RowStyle,
}

/// Size of the output. `rows` is `None` if the height is unlimited.
#[derive(Clone, Copy, Debug)]
pub struct ScreenSize {
    pub columns: u16,
    pub rows: Option<u16>,
}

impl ScreenSize {
    pub fn for_pipe() -> ScreenSize {
        ScreenSize {
            columns: DEFAULT_WIDTH,
            rows: None,
        }
    }
}

/// Sort order of the applications table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    #[default]
    Busiest,
    Waiting,
    Dead,
    Name,
}

impl SortOrder {
    pub fn next(self) -> SortOrder {
        match self {
            SortOrder::Busiest => SortOrder::Waiting,
            SortOrder::Waiting => SortOrder::Dead,
            SortOrder::Dead => SortOrder::Name,
            SortOrder::Name => SortOrder::Busiest,
        }
    }

    fn name(self) -> &'static str {
        match self {
            SortOrder::Busiest => "busiest",
            SortOrder::Waiting => "pending",
            SortOrder::Dead => "dead",
            SortOrder::Name => "name",
        }
    }

    /// Sorts by descending count, or by ascending name.
    fn sort(self, apps: &mut [&AppSummary]) {
        apps.sort_by(|a, b| match self {
            SortOrder::Busiest => {
                let busy = |app: &AppSummary| app.ended_per_second;
                let open = b.open.cmp(&a.open);
                busy(b).total_cmp(&busy(a)).then(open)
            }
            SortOrder::Waiting => b.waiting.cmp(&a.waiting),
            SortOrder::Dead => b.dead.cmp(&a.dead),
            SortOrder::Name => a.app.cmp(&b.app),
        });
    }
}

/// A table's header and rows. Each row has a flag that says whether to highlight it.
struct Section {
    header: &'static [&'static str],
    rows: Vec<(Vec<String>, bool)>,
}

/// Renders the dashboard without its footer.
pub fn render_dashboard(view: &Dashboard, order: SortOrder, size: ScreenSize) -> Vec<ScreenRow> {
    let mut rows = summary(view);
    let mut sections = [
        nodes(view),
        apps(view, order),
        targets(view),
        schedules(view),
    ];
    let wants = sections.each_ref().map(|section| section.rows.len());
    let available = size
        .rows
        .map(|rows| usize::from(rows).saturating_sub(SUMMARY_ROWS + 1));
    let shares = match available {
        Some(available) => allocate_rows(wants, available),
        None => wants.map(|want| want.min(PIPE_ROWS_MAX)),
    };
    for (section, share) in sections.iter_mut().zip(shares) {
        if share == 0 {
            continue;
        }
        section.rows.truncate(share);
        let (cells, alarms): (Vec<_>, Vec<_>) =
            std::mem::take(&mut section.rows).into_iter().unzip();
        let (text, _) = render_table(section.header, cells, Some(size.columns));
        let styles = [RowStyle::Heading]
            .into_iter()
            .chain(alarms.into_iter().map(|alarm| {
                if alarm {
                    RowStyle::Alarm
                } else {
                    RowStyle::Plain
                }
            }));
        rows.push(plain(String::new()));
        let lines = text.lines().map(str::to_owned);
        rows.extend(
            lines
                .zip(styles)
                .map(|(text, style)| ScreenRow { text, style }),
        );
    }
    for row in &mut rows {
        row.text = row.text.chars().take(size.columns.into()).collect();
    }
    rows
}

/// Renders the footer: the key bindings, or the latest error.
pub fn footer(order: SortOrder, paused: bool, error: Option<&str>) -> ScreenRow {
    if let Some(error) = error {
        return ScreenRow {
            text: escape_inline(error),
            style: RowStyle::Alarm,
        };
    }
    let pause = if paused {
        "p resume  PAUSED"
    } else {
        "p pause"
    };
    let text = format!("q quit  s sort: {}  {pause}", order.name());
    ScreenRow {
        text,
        style: RowStyle::Heading,
    }
}

/// Distributes the available screen rows among the tables. Each first gets a few, and the rest go
/// round-robin until every table has as many as it wants or none remain. A table that gets no rows
/// is omitted.
fn allocate_rows(wants: [usize; 4], available: usize) -> [usize; 4] {
    let mut allocated = [0; 4];
    let mut remaining = available;
    for (allocated, want) in allocated.iter_mut().zip(wants) {
        if want > 0 && remaining > TABLE_OVERHEAD {
            *allocated = want.min(ROWS_INITIAL).min(remaining - TABLE_OVERHEAD);
            remaining -= TABLE_OVERHEAD + *allocated;
        }
    }
    while remaining > 0 {
        let before = remaining;
        for (allocated, want) in allocated.iter_mut().zip(wants) {
            if (1..want).contains(allocated) && remaining > 0 {
                *allocated += 1;
                remaining -= 1;
            }
        }
        if remaining == before {
            break;
        }
    }
    allocated
}

fn plain(text: String) -> ScreenRow {
    let style = RowStyle::Plain;
    ScreenRow { text, style }
}

fn summary(view: &Dashboard) -> Vec<ScreenRow> {
    let alive = view.nodes.iter().filter(|node| node.alive).count();
    let leader = match view.leader {
        Some(leader) => format!("leader: node {leader}"),
        None => "no leader".to_owned(),
    };
    let count = |stages: &[Stage]| {
        let counts = stages
            .iter()
            .filter_map(|stage| view.tasks.get(stage.name()));
        format_count(counts.sum())
    };
    let rates = &view.per_second;
    let late =
        |bound: Option<f64>| bound.map_or("-".to_owned(), |ms| format!("≤ {}", format_millis(ms)));
    let waits = view
        .nodes
        .iter()
        .map(|node| node.waits_ms)
        .max()
        .unwrap_or_default();
    let nodes = view.nodes.len();
    let first = format!(
        "horolog   {leader}   {alive} of {} alive   feature level {}",
        plural(nodes, "node"),
        view.feature_level
    );
    let healthy = view.leader.is_some() && alive == nodes;
    vec![
        ScreenRow {
            text: first,
            style: if healthy {
                RowStyle::Heading
            } else {
                RowStyle::Alarm
            },
        },
        ScreenRow {
            text: format!(
                "tasks     pending {}   late {}   in progress {}   dead {}   done {}",
                count(&WAITING_STAGES),
                format_count(view.late),
                count(&OPEN_STAGES),
                count(&[Stage::Dead]),
                count(&[Stage::Done]),
            ),
            style: match view.late {
                0 => RowStyle::Plain,
                _ => RowStyle::Alarm,
            },
        },
        plain(format!(
            "per sec   submitted {}   started {}   done {}   failed {}",
            format_rate(rates.submitted),
            format_rate(rates.begun),
            format_rate(rates.done),
            format_rate(rates.failed),
        )),
        plain(format!(
            "late by   p50 {}   p99 {}   longest wait now {}",
            late(view.lateness.p50_ms),
            late(view.lateness.p99_ms),
            format_millis(waits as f64),
        )),
    ]
}

fn nodes(view: &Dashboard) -> Section {
    let row = |node: &super::dashboard::NodeSummary| {
        let state = match (node.alive, node.answers) {
            (false, _) => "down",
            (true, false) => "unreachable",
            (true, true) => "alive",
        };
        let free = node.disk_free_bytes;
        let cells = vec![
            node.id.to_string(),
            state.to_owned(),
            node.role.clone(),
            format!("{:.0} %", node.load * 100.0),
            format_count(node.lag),
            free.map_or(String::new(), |free| format!("{:.1} GB", free as f64 / 1e9)),
            format_millis(node.waits_ms as f64),
            format!("{} ms", node.clock_skew_ms),
            node.version.clone(),
        ];
        (cells, !node.alive)
    };
    Section {
        header: &[
            "id",
            "state",
            "role",
            "load",
            "lag",
            "disk free",
            "longest wait",
            "clock skew",
            "version",
        ],
        rows: view.nodes.iter().map(row).collect(),
    }
}

fn apps(view: &Dashboard, order: SortOrder) -> Section {
    let mut apps: Vec<&AppSummary> = view.apps.iter().collect();
    order.sort(&mut apps);
    let row = |app: &AppSummary| {
        let counts = [app.waiting, app.open, app.dead].map(format_count);
        let cells = [app.app.clone(), format_rate(app.ended_per_second)].into_iter();
        (cells.chain(counts).collect(), false)
    };
    Section {
        header: &["app", "finished/s", "pending", "in progress", "dead"],
        rows: apps.into_iter().map(row).collect(),
    }
}

fn targets(view: &Dashboard) -> Section {
    let row = |target: &super::dashboard::TargetSummary| {
        let counts =
            [target.queued, target.in_flight, target.calls, target.failed].map(format_count);
        let cells = [target.target.clone(), target.breaker.clone()].into_iter();
        (cells.chain(counts).collect(), target.breaker != "closed")
    };
    Section {
        header: &[
            "target",
            "breaker",
            "queued",
            "in flight",
            "recent calls",
            "failed",
        ],
        rows: view.targets.iter().map(row).collect(),
    }
}

fn schedules(view: &Dashboard) -> Section {
    let row = |upcoming: &UpcomingRun| {
        let cells = vec![upcoming.id.clone(), upcoming.next.replace(".000Z", "Z")];
        (cells, false)
    };
    Section {
        header: &["name", "next run"],
        rows: view.schedules.iter().map(row).collect(),
    }
}

fn format_rate(rate: f64) -> String {
    if rate < 10.0 {
        format!("{rate:.1}")
    } else {
        format_count(rate.round() as u64)
    }
}

fn format_millis(ms: f64) -> String {
    if ms < 1_000.0 {
        format!("{ms} ms")
    } else {
        format!("{:.1} s", ms / 1e3)
    }
}

/// Formats a count with thousands separators: `1,234,567`.
fn format_count(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (n, digit) in digits.chars().enumerate() {
        if n > 0 && (digits.len() - n).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::top::dashboard::{NodeSummary, UpcomingRun};

    fn view() -> Dashboard {
        let app = |n: u64| AppSummary {
            app: format!("app-{n}"),
            waiting: n,
            ended_per_second: 100.0 - n as f64,
            ..AppSummary::default()
        };
        let node = |id| NodeSummary {
            id,
            alive: id != 3,
            ..NodeSummary::default()
        };
        Dashboard {
            leader: Some(1),
            nodes: (1..=3).map(node).collect(),
            apps: (0..50).map(app).collect(),
            schedules: (0..50)
                .map(|n| UpcomingRun {
                    id: format!("s.{n}"),
                    next: "soon".to_owned(),
                })
                .collect(),
            ..Dashboard::default()
        }
    }

    #[test]
    fn fills_screen_without_overflow() {
        for (columns, rows) in [(80, 24), (200, 60), (40, 12), (20, 5), (1, 1)] {
            let size = ScreenSize {
                columns,
                rows: Some(rows),
            };
            let page = render_dashboard(&view(), SortOrder::Busiest, size);
            let max_rows = usize::from(rows).max(SUMMARY_ROWS + 1) - 1;
            assert!(page.len() <= max_rows, "{columns}x{rows}: {}", page.len());
            assert!(
                rows < 24 || page.len() == max_rows,
                "{columns}x{rows}: unused rows"
            );
            let wide = |row: &&ScreenRow| row.text.chars().count() > columns.into();
            assert!(page.iter().find(wide).is_none());
        }
    }

    #[test]
    fn sorts_applications() {
        let first = |order| {
            let page = render_dashboard(&view(), order, ScreenSize::for_pipe());
            let mut rows = page
                .into_iter()
                .skip_while(|row| !row.text.starts_with("app"));
            rows.nth(1)
                .unwrap()
                .text
                .split(' ')
                .next()
                .unwrap()
                .to_owned()
        };
        assert_eq!(first(SortOrder::Busiest), "app-0");
        assert_eq!(first(SortOrder::Busiest.next()), "app-49");
        assert_eq!(first(SortOrder::Name), "app-0");
    }

    #[test]
    fn highlights_down_nodes() {
        let page = render_dashboard(&view(), SortOrder::Busiest, ScreenSize::for_pipe());
        let alarms: Vec<_> = page
            .iter()
            .filter(|row| row.style == RowStyle::Alarm)
            .collect();
        assert!(alarms[0].text.contains("2 of 3 nodes alive"));
        assert!(alarms[1].text.contains("down"));
        assert_eq!(alarms.len(), 2);
    }

    #[test]
    fn formats_thousands_separators() {
        assert_eq!(
            [0, 999, 1_000, 1_234_567].map(format_count),
            ["0", "999", "1,000", "1,234,567"]
        );
    }
}
