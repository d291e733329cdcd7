//! Runs the credential plug-in of a kubeconfig. kube would run it three times for each client, and without a limit.

use std::io::{self, IsTerminal};
use std::process::Stdio;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use kube::config::{ExecConfig, ExecInteractiveMode};
use lock_core::backend::timeout;
use serde::Deserialize;
use serde_json::json;
use tokio::process::Command;

use crate::problem::Problem;

/// The status of an `ExecCredential`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Credential {
    pub(super) token: Option<String>,
    pub(super) client_certificate_data: Option<String>,
    pub(super) client_key_data: Option<String>,
    pub(super) expiration_timestamp: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Printed {
    status: Credential,
}

/// Kills a plug-in that takes longer than `limit`. No error quotes its arguments or its output, which may be secret.
pub(super) async fn run(plug_in: &ExecConfig, limit: Duration) -> Result<Credential, Problem> {
    let program = plug_in.command.as_deref().ok_or_else(|| Problem::failed_login("its plug-in has no `command`"))?;
    let not_run = |cause: io::Error| {
        let hint = plug_in.install_hint.as_deref().filter(|hint| !hint.is_empty()).unwrap_or("check its `command`");
        let hint = hint.split_whitespace().collect::<Vec<_>>().join(" ");
        Problem::failed_login(format!("its plug-in `{program}` cannot be run ({cause}); {hint}"))
    };
    let running = command(program, plug_in).spawn().map_err(not_run)?.wait_with_output();
    let output = timeout(limit, running).await.map_err(|_| Problem::slow_login(limit))?.map_err(not_run)?;
    if !output.status.success() {
        return Err(Problem::failed_plug_in(&output));
    }
    let printed = serde_saphyr::from_slice::<Printed>(&output.stdout);
    printed.map(|printed| printed.status).map_err(|_| Problem::failed_login("its plug-in printed no ExecCredential"))
}

fn command(program: &str, plug_in: &ExecConfig) -> Command {
    // Otherwise the plug-in could read the input of this program.
    let is_interactive = plug_in.interactive_mode != Some(ExecInteractiveMode::Never) && io::stdin().is_terminal();
    let mut spec = json!({ "interactive": is_interactive });
    if let Some(cluster) = &plug_in.cluster {
        spec["cluster"] = json!(cluster);
    }
    let question = json!({ "apiVersion": plug_in.api_version, "kind": "ExecCredential", "spec": spec });
    let variables = plug_in
        .env
        .iter()
        .flatten()
        .filter_map(|variable| Some((variable.get("name")?, variable.get("value").map_or("", String::as_str))));
    let mut command = Command::new(program);
    command.args(plug_in.args.iter().flatten()).envs(variables).env("KUBERNETES_EXEC_INFO", question.to_string());
    command.stdout(Stdio::piped()).kill_on_drop(true);
    if !is_interactive {
        command.stdin(Stdio::null()).stderr(Stdio::piped());
    }
    command
}
