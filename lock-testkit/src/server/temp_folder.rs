use std::io;
#[cfg(unix)]
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Waits until its input ends. It ignores the signals that a terminal sends.
const WAIT: &str = r"
trap '' HUP INT TERM
read -r _
";

/// Removes the directory. A server that is being killed may still write to the directory, so the script tries again for
/// 5 s.
const REMOVE: &str = r#"
tries=0
until rm -rf -- "$0" || [ "$tries" -ge 100 ]; do
    tries=$((tries + 1))
    sleep 0.05
done
"#;

/// A temporary directory that is removed when its owner ends: when this value is dropped, and also when the whole
/// process is killed.
///
/// A small shell process removes it. That process waits for the end of a pipe, and this value holds the other end. The
/// process has its own process group, so neither Ctrl-C nor a signal to the owner's group ends it. It needs `sh`, `rm`
/// and `sleep`. Windows has none of them, so there only dropping the value removes the directory.
///
/// The private servers of this crate keep their files in such a directory.
///
/// # Examples
///
/// ```
/// use lock_testkit::TempFolder;
///
/// let directory = TempFolder::new("hasp-example-")?;
/// let path = directory.path().to_owned();
/// std::fs::write(path.join("a"), "1")?;
/// drop(directory);
/// assert!(!path.exists());
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug)]
pub struct TempFolder {
    path: PathBuf,
    cleaner: Option<Child>,
}

impl TempFolder {
    /// Creates a directory in the system's directory for temporary files (`TMPDIR`). Its name starts with `prefix`.
    /// Other users may enter it, unless the umask forbids it.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created, or `sh` cannot be run.
    pub fn new(prefix: &str) -> io::Result<Self> {
        Self::new_in(&std::env::temp_dir(), prefix)
    }

    /// Creates a directory in `parent`.
    pub(crate) fn new_in(parent: &Path, prefix: &str) -> io::Result<Self> {
        Self::with_cleanup(parent, prefix, "")
    }

    /// Creates a directory in `parent`. Before the directory is removed, the cleaner runs the shell script `cleanup`,
    /// with the directory's path in `$0`.
    pub(crate) fn with_cleanup(parent: &Path, prefix: &str, cleanup: &str) -> io::Result<Self> {
        let mut names = tempfile::Builder::new();
        let parent = std::path::absolute(parent)?;
        names.prefix(prefix).disable_cleanup(true);
        if cfg!(not(unix)) {
            return Ok(Self { path: names.tempdir_in(parent)?.keep(), cleaner: None });
        }
        Ok(names.make_in(parent, |path| Self::create(path, cleanup))?.into_file())
    }

    /// The cleaner starts first, so that a process that is killed in between leaves nothing behind.
    fn create(path: &Path, cleanup: &str) -> io::Result<Self> {
        if path.exists() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let mut shell = Command::new("sh");
        #[cfg(unix)]
        shell.process_group(0);
        let mut cleaner = shell
            .args(["-c", &[WAIT, cleanup, REMOVE].concat()])
            .arg(path)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        if let Err(error) = std::fs::create_dir(path) {
            // The directory may be that of another process, so the cleaner must not run.
            cleaner.kill()?;
            cleaner.wait()?;
            return Err(io::Error::new(error.kind(), format!("cannot create {}: {error}", path.display())));
        }
        Ok(Self { path: path.to_owned(), cleaner: Some(cleaner) })
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes an executable file into the directory, and returns its path.
    ///
    /// A shell writes it. If this process did, a child that another thread is starting could keep the file open, and
    /// running it would fail with "Text file busy".
    ///
    /// # Errors
    ///
    /// If the file cannot be written, or `text` cannot be an argument: it has a zero byte, or 128 KiB or more.
    pub fn write_script(&self, name: &str, text: &str) -> io::Result<PathBuf> {
        const WRITE: &str = r#"printf %s "$1" >"$0" && chmod 755 "$0""#;
        let file = self.path.join(name);
        let output = Command::new("sh").args(["-c", WRITE]).arg(&file).arg(text).output()?;
        if output.status.success() { Ok(file) } else { Err(io::Error::other(String::from_utf8_lossy(&output.stderr))) }
    }
}

impl Drop for TempFolder {
    fn drop(&mut self) {
        let Some(cleaner) = &mut self.cleaner else {
            // A file that is still open may stay.
            drop(std::fs::remove_dir_all(&self.path));
            return;
        };
        drop(cleaner.stdin.take());
        // It fails only if the process is not a child of this one.
        drop(cleaner.wait());
    }
}
