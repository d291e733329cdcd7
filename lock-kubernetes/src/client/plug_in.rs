//! Runs the credential plug-in of a kubeconfig. kube would run it three times for each client, and without a timeout.

use std::io::{self, IsTerminal};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use kube::config::{ExecConfig, ExecInteractiveMode};
use lock_core::backend::timeout;
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, copy, sink};
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::kubeconfig::MAX_SIZE;
use crate::problem::Problem;

/// How many bytes of a plug-in's standard error are kept for an error.
const MAX_MESSAGES: u64 = 64 << 10;

/// The status of an `ExecCredential`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Credential {
    pub(super) token: Option<String>,
    pub(super) client_certificate_data: Option<String>,
    pub(super) client_key_data: Option<String>,
    pub(super) expiration_timestamp: Option<String>,
}

#[derive(Deserialize)]
struct ExecCredential {
    status: Credential,
}

enum Output {
    Complete { status: ExitStatus, stdout: Vec<u8> },
    TooLarge,
}

/// Kills a plug-in that takes longer than `max_wait`. No error quotes its arguments or its standard output.
pub(super) async fn run(plug_in: &ExecConfig, max_wait: Duration) -> Result<Credential, Problem> {
    let program = plug_in.command.as_deref().ok_or_else(|| Problem::failed_login("its plug-in has no `command`"))?;
    let not_run = |cause: io::Error| {
        let hint = plug_in.install_hint.as_deref().filter(|hint| !hint.is_empty()).unwrap_or("check its `command`");
        let hint = hint.split_whitespace().collect::<Vec<_>>().join(" ");
        Problem::failed_login(format!("its plug-in `{program}` cannot be run ({cause}); {hint}"))
    };
    let mut child = command(program, plug_in).spawn().map_err(not_run)?;
    let mut stderr = Vec::new();
    let Ok(output) = timeout(max_wait, output_of(&mut child, &mut stderr)).await else {
        kill(&mut child).await;
        // Quote the plug-in's messages, because it may have asked the user to do something.
        return Err(Problem::slow_login(max_wait).quoting(&stderr));
    };
    let Output::Complete { status, stdout } = output.map_err(not_run)? else {
        kill(&mut child).await;
        return Err(Problem::failed_login(format!("its plug-in printed more than {} MiB", MAX_SIZE >> 20)));
    };
    if !status.success() {
        return Err(Problem::failed_plug_in(status, &stderr));
    }
    let printed = serde_saphyr::from_slice::<ExecCredential>(&stdout);
    printed.map(|printed| printed.status).map_err(|_| Problem::failed_login("its plug-in printed no ExecCredential"))
}

/// Does not wait for the end of the standard error, which a child process of the plug-in may keep open.
async fn output_of(child: &mut Child, stderr: &mut Vec<u8>) -> io::Result<Output> {
    let pipe = child.stderr.take().map(|pipe| pipe.take(MAX_MESSAGES));
    let messages = async {
        if let Some(mut pipe) = pipe {
            while pipe.read_buf(stderr).await? > 0 {}
            copy(pipe.get_mut(), &mut sink()).await?;
        }
        std::future::pending().await
    };
    let output = async {
        let mut pipe = child.stdout.take().expect("it is a pipe").take(MAX_SIZE + 1);
        let mut stdout = Vec::new();
        pipe.read_to_end(&mut stdout).await?;
        if pipe.limit() == 0 {
            return Ok(Output::TooLarge);
        }
        Ok(Output::Complete { status: wait_for_exit(child).await?, stdout })
    };
    tokio::select! {
        biased;
        failed = messages => failed,
        output = output => output,
    }
}

async fn kill(child: &mut Child) {
    if child.start_kill().is_ok() {
        drop(wait_for_exit(child).await);
    }
}

/// Polls for the exit. Before Linux 5.10, tokio's own wait needs SIGCHLD, which a program may block or handle itself.
async fn wait_for_exit(child: &mut Child) -> io::Result<ExitStatus> {
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        sleep(Duration::from_millis(5)).await;
    }
}

fn command(program: &str, plug_in: &ExecConfig) -> Command {
    // Pass on the standard input only if it is a terminal, so that the plug-in cannot consume this program's input.
    let is_interactive = plug_in.interactive_mode != Some(ExecInteractiveMode::Never) && io::stdin().is_terminal();
    let mut spec = json!({ "interactive": is_interactive });
    if let Some(cluster) = &plug_in.cluster {
        spec["cluster"] = json!(cluster);
    }
    let exec_info = json!({ "apiVersion": plug_in.api_version, "kind": "ExecCredential", "spec": spec });
    let variables = plug_in
        .env
        .iter()
        .flatten()
        .filter_map(|variable| Some((variable.get("name")?, variable.get("value").map_or("", String::as_str))));
    let mut command = Command::new(program);
    command.args(plug_in.args.iter().flatten()).envs(variables).env("KUBERNETES_EXEC_INFO", exec_info.to_string());
    command.stdout(Stdio::piped());
    if !is_interactive {
        command.stdin(Stdio::null()).stderr(Stdio::piped());
    }
    command
}
