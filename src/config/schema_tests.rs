//! Generation of the JSON Schemas in `config/`, and comparison of the reference files with the settings.
//!
//! Reading a file records the [`Form`] of each key that the settings ask for. The schemas combine these forms with the
//! comments of the reference files. `UPDATE_SCHEMAS=1 cargo test --lib schema` writes them again.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Map, Value as Json, json};
use signpost_core::settings::document::{Form, Value};
use signpost_testkit::repository;

use super::*;

/// Other ways to write the keys that `reference.yaml` shows in one way only.
const OTHER_FORMS: &str = "
zones:
  - {name: a, schema: hosts, file: a, dnssec: {keys: a}, claims: [{suffix: a, namespaces: [a], clusters: [a]}]}
  - name: b
    order: &order [a, [b], {any: 1}]
    clients: &clients [{continents: [a], countries: [a], regions: [a], cidrs: [a], order: *order}]
    services: [{order: *order, clients: *clients}]
clusters: [{name: a, addresses: [a], kubeconfig: a, namespaces: [a], allowedPublicCidrs: [a], peer: {keys: [a]}}]
peering: {key: a, kubeconfig: a}
listeners: [{addresses: [a], view: {internal: a}, xdp: {interface: a}, tls: {key: a}}]
limits: {udpWorkers: 1}
";

/// Third way to write a key that `reference.yaml` shows without a value.
const FURTHER_FORMS: &str = "peering: {key: a, kubeconfig: {file: a}}";

/// Other ways to write the keys that `federate-reference.yaml` shows in one way only.
const OTHER_FORMS_OF_FEDERATION: &str = "
api: {kubeconfig: a}
clusters: [{name: a, kubeconfig: a}]
clusterSecrets: {kubeconfig: a}
";

/// Keys of a kind of configuration file. Their paths have no indices: `zones[].name`.
#[derive(Default)]
struct Keys {
    forms: BTreeMap<String, Vec<Form>>,
    /// Comment above each key that the reference file shows.
    comments: BTreeMap<String, String>,
}

impl Keys {
    fn of_server() -> Keys {
        Keys::new("reference.yaml", &[OTHER_FORMS, FURTHER_FORMS], Config::read)
    }

    fn of_federation() -> Keys {
        Keys::new("federate-reference.yaml", &[OTHER_FORMS_OF_FEDERATION], FederateConfig::read)
    }

    fn new<T>(reference: &str, other_forms: &[&str], read: fn(&Key<'_>) -> T) -> Keys {
        let path = repository().join("config").join(reference);
        let text = fs::read_to_string(&path).unwrap();
        let shown = yaml::parse(&text).unwrap();
        let mut keys = Keys::default();
        keys.add_comments(&shown, "", &text.lines().collect::<Vec<_>>());
        for root in [shown].into_iter().chain(other_forms.iter().map(|text| yaml::parse(text).unwrap())) {
            let document = Document::new(&path, &ThisMachine);
            read(&document.key(&root));
            for (path, forms) in document.forms.take() {
                let parts = path.split('[').map(|part| part.find(']').map_or(part, |end| &part[end..]));
                let known = keys.forms.entry(parts.collect::<Vec<_>>().join("[")).or_default();
                let new: Vec<Form> = forms.into_iter().filter(|form| !known.contains(form)).collect();
                known.extend(new);
            }
        }
        keys
    }

    fn add_comments(&mut self, node: &Node, path: &str, lines: &[&str]) {
        match &node.value {
            Value::List(items) => items.iter().for_each(|item| self.add_comments(item, &format!("{path}[]"), lines)),
            Value::Map(pairs) => {
                for (key, value) in pairs {
                    let Value::Scalar(name, _) = &key.value else { panic!("{path} has a key that is not a text") };
                    let above = lines[..key.position.unwrap().line as usize - 1].iter().rev();
                    let mut comment: Vec<&str> =
                        above.map_while(|line| line.trim_start_matches([' ', '-']).strip_prefix('#')).collect();
                    comment.reverse();
                    // Indented lines are items of a list. All others continue their paragraph.
                    let joined = comment
                        .iter()
                        .map(|line| if line.starts_with("  ") { format!("\n{line}") } else { line.to_string() });
                    let path = child(path, name);
                    self.comments.entry(path.clone()).or_insert(joined.collect::<String>().trim().to_owned());
                    self.add_comments(value, &path, lines);
                }
            }
            Value::Null { .. } | Value::Scalar(..) => {}
        }
    }

    /// Returns the schema of the key with this path. A key without forms is the item of an empty list, and a text.
    fn schema(&self, path: &str, is_optional: bool) -> Json {
        let mut schema = Map::new();
        let mut types = Vec::new();
        let mut words = Vec::new();
        let mut required = Vec::new();
        let forms = self.forms.get(path).map_or(&[Form::Text][..], |forms| forms);
        for form in forms {
            let (kind, keywords) = match form {
                Form::Text => ("string", json!({})),
                Form::Flag => ("boolean", json!({})),
                Form::Decimal => ("number", json!({})),
                Form::Number(range) => ("integer", json!({"minimum": range.start(), "maximum": range.end()})),
                Form::List(usize::MAX) => ("array", json!({"items": self.schema(&format!("{path}[]"), false)})),
                Form::List(max) => {
                    ("array", json!({"items": self.schema(&format!("{path}[]"), false), "maxItems": max}))
                }
                Form::AnyKeys => ("object", json!({"additionalProperties": self.schema(&child(path, "any"), false)})),
                Form::Key(name) => {
                    let property = self.schema(&child(path, name), !forms.contains(&Form::RequiredKey(name)));
                    schema.entry("properties").or_insert(json!({}))[name] = property;
                    ("object", json!({"additionalProperties": false}))
                }
                Form::RequiredKey(name) => {
                    required.push(name);
                    ("object", json!({"required": required}))
                }
                Form::Word(word) => {
                    words.push(word);
                    continue;
                }
            };
            schema.extend(keywords.as_object().unwrap().clone());
            types.extend(Some(kind).filter(|kind| !types.contains(kind)));
        }
        types.extend(is_optional.then_some("null"));
        let mut schema = Json::Object(schema);
        schema["type"] = if let [only] = types[..] { json!(only) } else { json!(types) };
        if !words.is_empty() {
            schema =
                if types.is_empty() { json!({"enum": words}) } else { json!({"anyOf": [{"enum": words}, schema]}) };
        }
        if let Some(comment) = self.comments.get(path).filter(|comment| !comment.is_empty()) {
            schema["description"] = json!(comment);
        }
        schema
    }

    /// Reports whether the reference has the key, or names it in the comment of an enclosing key.
    fn is_shown(&self, parent: &str, name: &str) -> bool {
        // The reference describes `clients` only once, for the zone, and `kubeconfig` for the clusters.
        let parent = &parent.replace("peering.kubeconfig", "clusters[].kubeconfig");
        let comment = self.comments.get(&parent.trim_end_matches("[]").replace("services[].clients", "clients"));
        let is_in_other_entry = self.comments.contains_key(&child(parent, name));
        is_in_other_entry || comment.is_some_and(|comment| comment.contains(&format!("{name}:")))
    }
}

fn child(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

#[test]
fn the_schemas_describe_the_settings() {
    for (file, command, keys) in
        [("schema.json", "serve", Keys::of_server()), ("federate-schema.json", "federate", Keys::of_federation())]
    {
        let mut schema = keys.schema("", false);
        schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
        schema["title"] = json!(format!("Configuration of signpost {command}"));
        if command == "serve" {
            let chart = fs::read_to_string(repository().join("config/helm/chart.schema.json")).unwrap();
            schema["properties"]["chart"] = serde_json::from_str(&chart).unwrap();
            let mut values = schema.clone();
            adapt_to_helm(&mut values);
            // Helm adds this key to the values of a subchart.
            values["properties"]["global"] = json!({"type": "object"});
            check_generated("helm/signpost/values.schema.json", &format!("{values}\n"));
        }
        check_generated(file, &format!("{schema:#}\n"));
    }
}

/// Removes the descriptions, and rejects the keys that Helm makes of words such as NO, the code of Norway.
fn adapt_to_helm(schema: &mut Json) {
    let Json::Object(keywords) = schema else { return };
    keywords.remove("description");
    keywords.values_mut().for_each(adapt_to_helm);
    if keywords.get("additionalProperties").is_some_and(Json::is_object) {
        keywords.entry("propertyNames").or_insert(json!({"not": {"enum": ["true", "false"]}}));
    }
}

fn check_generated(file: &str, text: &str) {
    let path = repository().join("config").join(file);
    if std::env::var_os("UPDATE_SCHEMAS").is_some() {
        fs::write(&path, text).unwrap();
    }
    assert!(fs::read_to_string(&path).unwrap() == text, "run `UPDATE_SCHEMAS=1 cargo test --lib schema` for {file}");
}

#[test]
fn the_references_show_every_key_with_its_range_and_words() {
    let mut count = 0;
    for keys in [Keys::of_server(), Keys::of_federation()] {
        for (path, form) in keys.forms.iter().flat_map(|(path, forms)| forms.iter().map(move |form| (path, form))) {
            // Keys with the same meaning as elsewhere have no comment of their own, or one that says so.
            let comment =
                keys.comments.get(path).filter(|text| !text.is_empty() && !text.to_lowercase().contains("same "));
            let expect =
                |text: String| assert!(comment.is_none_or(|comment| comment.contains(&text)), "{path} lacks {text:?}");
            match form {
                Form::Key(name) => {
                    assert!(keys.is_shown(path, name), "the reference does not show {}", child(path, name));
                    count += 1;
                }
                Form::Number(range) if !path.ends_with("PerClient") => {
                    expect(format!("{} to {}", range.start(), range.end()))
                }
                Form::Word(word) => expect(word.to_string()),
                Form::List(limit) if *limit < usize::MAX => expect(limit.to_string()),
                _ => {}
            }
        }
    }
    assert!(count > 150, "only {count} keys were found");
}
