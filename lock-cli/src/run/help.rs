//! The help of `hasp run`, apart from the full description of each option.

use clap::Arg;

/// The options that `-h` shows, so that it fits 24 lines of 80 columns.
const COMMON: [(&str, &str); 11] = [
    ("url", "redis://HOST, local:/PATH, ..."),
    ("wait", "Wait at most this long, then exit with 75"),
    ("no_wait", "Exit with 75 at once if the lock is held"),
    ("max_hold", "Stop the command within this time"),
    ("ttl", "The length of the lease"),
    ("at_most_once", "Skip this run if any machine has started it"),
    ("at_least_once", "Skip this run if it has succeeded anywhere"),
    ("keep", "How long the store remembers a run"),
    ("restart", "After a loss, wait and start the command again"),
    ("also", "Hold this lock too"),
    ("permits", "Let up to N commands hold the lock"),
];

pub(super) const MORE: &str = "`hasp help run` has all options, examples for cron, and the exit codes.";

pub(super) const EXAMPLES: &str = "\
Examples:
  hasp run backup -- /usr/local/bin/backup --full

  # in each machine's crontab, so that one of them runs the job; only a crontab needs \\ before %
  HASP_STORE=redis://redis.internal
  PATH=/usr/local/bin:/usr/bin:/bin
  0 3 * * * hasp run -q --at-most-once $(date +\\%F) --keep 2d --wait 1h --max-hold 12h job -- ./job
  # add --wait-for-store, so that the run also waits for a store that is down
  # for an hourly job, use $(date -u +\\%FT\\%HZ), because a local hour can repeat

  # two locks, without a deadlock
  hasp run db/old --also db/new -- ./copy

  # at most four of these at a time, on all machines
  hasp run --permits 4 encode -- ./encode film.mkv

  # one leader, and standbys that take over
  hasp run --restart billing-leader -- ./daemon

  # without a server, and with the options of flock
  hasp run --store local:/var/lib/hasp -n -E 0 deploy -c 'git pull && make'

Environment of the command:
  HASP_KEY               the name of the lock
  HASP_FENCING_TOKEN     a number that grows with each holder, so that a resource can
                         refuse the late writes of an earlier one
  HASP_FENCING_TOKENS    that token, and then one for each --also, separated by spaces
  HASP_DEADLINE_UNIX_MS  when the lock ends if it is never renewed, in Unix milliseconds
  HASP_STORE             the store, without its password

Exit codes:
  64        wrong usage
  69        the store cannot be reached, or refuses the request
  71        the operating system refuses a process or a file that hasp needs
  75        the lock was not obtained in time, or the run is skipped; -E changes this code
  76        the lock was lost
  126, 127  the command cannot be executed, or does not exist
  128 + N   signal N has ended the command
Every other exit code is the command's own.";

/// Gives a common option its line in the short help, and leaves the others to the long help.
pub(super) fn shorten(option: Arg) -> Arg {
    // Each option needs a long help, because the manual page leaves out a short help that is hidden.
    let full = option.get_long_help().or_else(|| option.get_help()).cloned().unwrap_or_default();
    match COMMON.iter().find(|(id, _)| option.get_id() == id) {
        Some((_, line)) => option.long_help(full).help(line),
        None => option.long_help(full).hide_short_help(true),
    }
}
