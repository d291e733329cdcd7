//! The fields of JSON documents, with their types.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::output::Result;

/// The fields of the documents that a program has printed.
pub(crate) fn fields(subject: &str, printed: &str) -> Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    for document in serde_json::Deserializer::from_str(printed).into_iter() {
        let document = document.map_err(|error| format!("`{subject}` prints no JSON ({error}): {printed}"))?;
        add_fields(&mut lines, &format!("{subject} prints "), &document);
    }
    Ok(lines)
}

fn add_fields(lines: &mut BTreeSet<String>, path: &str, value: &Value) {
    let kind = match value {
        Value::Object(fields) => {
            return fields.iter().for_each(|(name, field)| add_fields(lines, &format!("{path}.{name}"), field));
        }
        Value::Array(values) => return values.iter().for_each(|value| add_fields(lines, &format!("{path}[]"), value)),
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    lines.insert(format!("{path}: {kind}"));
}

/// The fields that `schema`, a part of the JSON Schema `root`, describes.
pub(crate) fn described(path: &str, schema: &Value, root: &Value) -> Vec<String> {
    if let Some(definition) = text(&schema["$ref"]).strip_prefix('#').and_then(|pointer| root.pointer(pointer)) {
        return described(path, definition, root);
    }
    let mut parts = Vec::new();
    for (name, field) in entries(&schema["properties"]) {
        let optional = if elements(&schema["required"]).any(|required| required == name) { "" } else { "?" };
        parts.push((format!("{path}.{name}{optional}"), field));
    }
    parts.extend([(format!("{path}[]"), &schema["items"]), (format!("{path}.*"), &schema["additionalProperties"])]);
    parts.extend(elements(&schema["oneOf"]).chain(elements(&schema["anyOf"])).map(|form| (path.to_owned(), form)));
    parts.retain(|(_, part)| part.is_object());
    match schema.get("const").or_else(|| schema.get("enum")) {
        Some(value) => vec![format!("{path} = {value}")],
        None if parts.is_empty() => vec![format!("{path}: {}", schema["type"].to_string().replace('"', ""))],
        None => parts.iter().flat_map(|(path, part)| described(path, part, root)).collect(),
    }
}

pub(crate) fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(crate) fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
