//! The messages of `hasp` on standard error. Standard output belongs to the results, or to the command that it runs.
//!
//! Messages are events of `tracing`, so the warnings of the libraries appear among them. A thread of its own writes
//! them: a terminal that Ctrl-S has paused, or a pager that does not read, must not delay the end of a command that has
//! lost its lock.

mod sanitiser;

use std::cell::RefCell;
use std::collections::HashSet;
use std::{fmt, io};

use clap::Args;
use lock_core::cli::{NO_DANGER, REFUSAL_TARGET};
use nix::sys::signal::{SigSet, SigmaskHow};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::{LevelFilter, Targets, filter_fn};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use self::sanitiser::Sanitiser;
pub(crate) use self::sanitiser::{masked, passwords_in};

/// How many messages wait for a reader. Later ones are dropped. The start of each process allocates the whole queue.
const QUEUE: usize = 256;

/// What to print on standard error.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Messages")]
pub(crate) struct LogOptions {
    /// Print only errors, safety warnings and missed runs.
    #[arg(long, short, global = true, conflicts_with = "verbose")]
    pub(crate) quiet: bool,
    /// Also print each failed renewal and each reconnection.
    #[arg(long, short, global = true)]
    pub(crate) verbose: bool,
    /// Print messages as JSON, one object on each line.
    #[arg(long, global = true)]
    pub(crate) json_log: bool,
}

/// Starts to print messages. Call it once. Dropping the result prints what is left, for at most a second.
pub(crate) fn start(options: &LogOptions) -> WorkerGuard {
    let level = match options {
        LogOptions { quiet: true, .. } => Level::WARN,
        LogOptions { verbose: true, .. } => Level::DEBUG,
        _ => Level::INFO,
    };
    // The client libraries log each connection at INFO, so only their warnings are shown. The warnings of lock-core are
    // hidden, because `hasp` itself explains the loss of a lock.
    let core = if options.verbose { level } else { Level::ERROR };
    let targets = Targets::new()
        .with_targets([("hasp", level), ("lock_", level), ("lock_core", core), (REFUSAL_TARGET, level)])
        // It warns at each connection if the kubeconfig turns off the check of the server's certificate.
        .with_target("kube_client", LevelFilter::OFF)
        // It warns of each attempt to reconnect, and an election takes several.
        .with_target("zookeeper_client", if options.verbose { Level::WARN } else { Level::ERROR })
        .with_default(if options.quiet { Level::ERROR } else { Level::WARN });
    let is_quiet = options.quiet;
    let dangers = filter_fn(move |event| !is_quiet || event.name() != NO_DANGER);
    // The thread that writes gets no signals. They are for the threads that expect them.
    let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK).expect("the arguments are valid");
    let (writer, guard) =
        NonBlockingBuilder::default().buffered_lines_limit(QUEUE).finish(Sanitiser::new(io::stderr()));
    mask.thread_set_mask().expect("the arguments are valid");
    let printed = tracing_subscriber::fmt().with_writer(writer).with_max_level(level);
    if options.json_log {
        // Spans are left out, because the events repeat their fields.
        let json = printed.json().flatten_event(true).with_current_span(false).with_span_list(false);
        json.with_target(false).finish().with(targets).with(dangers).with(NoRepeats).init();
    } else {
        printed.event_format(Sentence).finish().with(targets).with(dangers).with(NoRepeats).init();
    }
    guard
}

/// Runs `attempts`, and prints each of their warnings only once.
pub(crate) async fn without_repeats<T>(attempts: impl Future<Output = T>) -> T {
    WARNINGS.scope(RefCell::default(), attempts).await
}

tokio::task_local! {
    /// What has been printed inside [`without_repeats`].
    static WARNINGS: RefCell<HashSet<Text>>;
}

struct NoRepeats;

impl<S: Subscriber> Layer<S> for NoRepeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let is_new = |printed: &RefCell<HashSet<Text>>| printed.borrow_mut().insert(Text::of(event));
        *event.metadata().level() != Level::WARN || WARNINGS.try_with(is_new).unwrap_or(true)
    }
}

/// Prints an event as `hasp: MESSAGE (NAME: VALUE)`.
struct Sentence;

impl<S, N> FormatEvent<S, N> for Sentence
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let text = Text::of(event);
        write!(writer, "hasp: {}", text.message)?;
        if !text.fields.is_empty() {
            write!(writer, " ({})", text.fields.join(", "))?;
        }
        writeln!(writer)
    }
}

#[derive(Default, PartialEq, Eq, Hash)]
struct Text {
    message: String,
    fields: Vec<String>,
}

impl Text {
    fn of(event: &Event<'_>) -> Self {
        let mut text = Self::default();
        event.record(&mut text);
        text
    }
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            name => self.fields.push(format!("{name}: {value:?}")),
        }
    }
}
