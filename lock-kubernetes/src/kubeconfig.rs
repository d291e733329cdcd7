//! Finds and reads the kubeconfig as kubectl does.

mod origin;
mod proxy;

use std::fs::File;
use std::io::Read;
use std::path::{self, Path, PathBuf};
use std::{env, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use kube::Config;
use kube::config::{ExecAuthCluster, Kubeconfig, KubeconfigError, LoadDataError};
use pem::Pem;
use secrecy::{ExposeSecret, SecretString};
use serde_json::{Value, json};
use serde_saphyr::DuplicateKeyPolicy;

pub(crate) use self::origin::Origin;
use crate::options::{KubernetesOptions, Source};
use crate::problem::Problem;

/// The most bytes in a kubeconfig, in a file that it names, or in the output of a plug-in. That is enough for thousands
/// of clusters with their certificates.
pub(crate) const MAX_SIZE: u64 = 32 << 20;

/// Uses the named kubeconfig, those in `KUBECONFIG`, `~/.kube/config`, or else the pod's service account.
/// `Config::infer` is unsuitable: if a kubeconfig is broken, it falls back to the service account, and so perhaps to
/// another cluster. Also returns the name of the context.
fn find(options: &KubernetesOptions) -> Result<(Config, Option<String>), Problem> {
    let named = env::var_os("KUBECONFIG").unwrap_or_default();
    let named: Vec<_> = env::split_paths(&named).filter(|path| !path.as_os_str().is_empty()).collect();
    let at_home = env::home_dir().map(|home| home.join(".kube/config"));
    let kubeconfig = match &options.kubeconfig {
        Some(Source::File(path)) => read(path),
        Some(Source::Text(text)) => parse(text, Path::new("")),
        None if !named.is_empty() => merged(&named),
        None if at_home.as_deref().is_some_and(Path::exists) || options.context.is_some() => {
            at_home.ok_or(KubeconfigError::FindPath).and_then(|path| read(&path))
        }
        None => {
            return Config::incluster().map(|config| (config, None)).map_err(|error| {
                let cause = format!("there is no kubeconfig, and no service account of a pod ({error})");
                Problem::invalid(format!("{cause}; set KUBECONFIG"))
            });
        }
    };
    let kubeconfig = kubeconfig.map_err(|error| unreadable(&error))?;
    let context = options.context.clone().or_else(|| kubeconfig.current_context.clone());
    Ok((select(kubeconfig, context.as_deref()).map_err(|error| unreadable(&error))?, context))
}

/// Reads a file of at most [`MAX_SIZE`] bytes. A pipe or a device does not tell its size in advance.
pub(crate) fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_SIZE + 1).read_to_end(&mut bytes)? as u64 > MAX_SIZE {
        let message = format!("it is larger than {} MiB; check that it is the right file", MAX_SIZE >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

/// Reads a file in UTF-8, or in UTF-16 as PowerShell writes it. Leaves out the byte order mark.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read_bytes(path)?;
    let wide = |unit: fn([u8; 2]) -> u16| match bytes.as_chunks() {
        (pairs, []) => char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>().ok(),
        _ => None,
    };
    let text = match bytes[..] {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    let text = text.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it is neither UTF-8 nor UTF-16"))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// The cluster and the user of a context. `Config::from_custom_kubeconfig` is unsuitable, because it fails on many
/// values of `NO_PROXY`.
fn select(kubeconfig: Kubeconfig, context: Option<&str>) -> Result<Config, KubeconfigError> {
    let Kubeconfig { contexts, clusters, auth_infos, .. } = kubeconfig;
    let name = context.ok_or(KubeconfigError::CurrentContextNotSet)?;
    let context = contexts.into_iter().find(|named| named.name == name).and_then(|named| named.context);
    let context = context.ok_or_else(|| KubeconfigError::LoadContext(name.to_owned()))?;
    let cluster = clusters.into_iter().find(|named| named.name == context.cluster).and_then(|named| named.cluster);
    let mut cluster = cluster.ok_or(KubeconfigError::LoadClusterOfContext(context.cluster))?;
    let user = auth_infos.into_iter().find(|named| Some(&named.name) == context.user.as_ref());

    // kube would read a file of any size.
    if let (Some(file), None) = (cluster.certificate_authority.take(), &cluster.certificate_authority_data) {
        let ca = read_bytes(file.as_ref()).map_err(|cause| LoadDataError::ReadFile(cause, file.into()));
        let ca = ca.map_err(KubeconfigError::LoadCertificateAuthority)?;
        cluster.certificate_authority_data = Some(BASE64_STANDARD.encode(ca));
    }
    let cluster = ExecAuthCluster::try_from(&cluster)?;
    let url = cluster.server.as_deref().ok_or(KubeconfigError::MissingClusterUrl)?;
    let mut config = Config::new(url.parse().map_err(KubeconfigError::ParseClusterUrl)?);
    if let Some(ca) = &cluster.certificate_authority_data {
        let blocks = pem::parse_many(ca).map_err(KubeconfigError::ParseCertificates)?.into_iter();
        config.root_cert = Some(blocks.filter(|block| block.tag() == "CERTIFICATE").map(Pem::into_contents).collect());
    }
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify == Some(true);
    config.tls_server_name.clone_from(&cluster.tls_server_name);
    config.proxy_url =
        proxy::find(cluster.proxy_url.clone(), &config.cluster_url).map_err(KubeconfigError::ParseProxyUrl)?;
    config.auth_info = user.and_then(|named| named.auth_info).unwrap_or_default();
    if let Some(plug_in) = config.auth_info.exec.as_mut().filter(|plug_in| plug_in.provide_cluster_info) {
        plug_in.cluster = Some(cluster);
    }
    Ok(config)
}

/// Merges the files, and skips those that do not exist. Fails if none exists.
fn merged(paths: &[PathBuf]) -> Result<Kubeconfig, KubeconfigError> {
    let has_one = paths.iter().any(|path| path.exists());
    let mut paths = paths.iter().filter(|path| !has_one || path.try_exists().unwrap_or(true));
    paths.try_fold(Kubeconfig::default(), |all, path| all.merge(read(path)?))
}

fn read(path: &Path) -> Result<Kubeconfig, KubeconfigError> {
    let failed = |cause| KubeconfigError::ReadConfig(cause, path.to_owned());
    let text = read_text(path).map_err(failed)?;
    let path = path::absolute(path).map_err(failed)?;
    parse(&text, path.parent().unwrap_or(&path))
}

/// Relative paths are resolved against `directory`.
fn parse(text: &str, directory: &Path) -> Result<Kubeconfig, KubeconfigError> {
    let mut kubeconfig = Kubeconfig::from_yaml(text).or_else(|error| parse_leniently(text).ok_or(error))?;
    normalise(&mut kubeconfig, directory);
    Ok(kubeconfig)
}

/// Unlike kube, kubectl takes the last of two equal keys, and lets any value be null.
fn parse_leniently(text: &str) -> Option<Kubeconfig> {
    let options = serde_saphyr::options! { duplicate_keys: DuplicateKeyPolicy::LastWins };
    let documents = serde_saphyr::from_multiple_with_options::<Value>(text, options).ok()?;
    documents.into_iter().try_fold(Kubeconfig::default(), |all, mut document| {
        remove_nulls(&mut document);
        // An entry that is not used need not be complete.
        let lists = document.as_object_mut()?.values_mut().filter_map(Value::as_array_mut);
        for entry in lists.flatten().filter_map(Value::as_object_mut) {
            entry.entry("name").or_insert(json!(""));
            if let Some(Value::Object(context)) = entry.get_mut("context") {
                context.entry("cluster").or_insert(json!(""));
            }
        }
        all.merge(Kubeconfig::from_yaml(&document.to_string()).ok()?).ok()
    })
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.retain(|item| !item.is_null());
            items.iter_mut().for_each(remove_nulls);
        }
        Value::Object(fields) => {
            // Keep a null `extension`: it belongs to another program, and kube requires the field.
            fields.retain(|name, value| name == "extension" || !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        _ => {}
    }
}

/// Applies kubectl's rules: an empty field counts as missing, Base64 may have line breaks, and paths are relative to
/// the kubeconfig.
fn normalise(kubeconfig: &mut Kubeconfig, directory: &Path) {
    let text = |field: &mut Option<String>| drop(field.take_if(|text| text.is_empty()));
    let unwrapped = |data: &str| Some(data.split_whitespace().collect::<String>()).filter(|data| !data.is_empty());
    let data = |field: &mut Option<String>| *field = field.as_deref().and_then(unwrapped);
    let path = |field: &mut Option<String>| {
        text(field);
        *field = field.take().map(|path| directory.join(&path).into_os_string().into_string().unwrap_or(path));
    };
    if kubeconfig.contexts.iter().all(|context| !context.name.is_empty()) {
        text(&mut kubeconfig.current_context);
    }
    for cluster in kubeconfig.clusters.iter_mut().flat_map(|named| &mut named.cluster) {
        text(&mut cluster.proxy_url);
        text(&mut cluster.tls_server_name);
        data(&mut cluster.certificate_authority_data);
        path(&mut cluster.certificate_authority);
    }
    for user in kubeconfig.auth_infos.iter_mut().flat_map(|named| &mut named.auth_info) {
        [&mut user.username, &mut user.impersonate, &mut user.impersonate_uid].into_iter().for_each(text);
        [&mut user.token_file, &mut user.client_certificate, &mut user.client_key].into_iter().for_each(path);
        data(&mut user.client_certificate_data);
        let key = user.client_key_data.take().and_then(|key| unwrapped(key.expose_secret()));
        user.client_key_data = key.map(SecretString::from);
        user.token.take_if(|token| token.expose_secret().trim().is_empty());
        // A command without a directory is on PATH.
        let command = user.exec.as_mut().map(|exec| &mut exec.command);
        if let Some(command) = command.filter(|command| command.iter().any(|at| at.contains(path::MAIN_SEPARATOR))) {
            path(command);
        }
    }
}

fn unreadable(error: &KubeconfigError) -> Problem {
    Problem::invalid(match error {
        // The parser's message quotes the file, which has the login.
        KubeconfigError::Parse(error) => {
            let line = error.location().map_or_default(|at| format!(" in line {}", at.line()));
            format!("the kubeconfig has a mistake{line}; check it with `kubectl config view`")
        }
        KubeconfigError::CurrentContextNotSet => {
            "the kubeconfig has no `current-context`; set one with `kubectl config use-context NAME`".to_owned()
        }
        KubeconfigError::LoadContext(context) => format!("the kubeconfig has no context `{context}`"),
        KubeconfigError::LoadClusterOfContext(cluster) => format!("the kubeconfig has no cluster `{cluster}`"),
        KubeconfigError::ReadConfig(cause, path) => format!("cannot read the kubeconfig `{}`: {cause}", path.display()),
        _ => format!("the kubeconfig cannot be used: {error}"),
    })
}
