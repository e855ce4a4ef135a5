//! Renders the Helm chart into JSON, without a Kubernetes cluster.

use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::skip;

/// A template that outputs the chart's notes, which `helm template` omits.
const NOTES_TEMPLATE: &str = r#"
kind: Notes
text: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}
"#;

/// A template that converts the YAML documents in the file `manifests` to one JSON array.
const TO_JSON_TEMPLATE: &str = r#"
{{- $objects := list }}
{{- range splitList "\n---\n" (.Files.Get "manifests") }}
{{- $objects = append $objects (fromYaml .) }}
{{- end }}
objects: {{ toJson $objects }}
"#;

/// Returns whether Helm is installed. If not, reports the calling test as skipped.
pub fn has_helm() -> bool {
    let found = Command::new("helm").arg("version").output().is_ok();
    if !found {
        skip("helm", "see https://helm.sh/docs/intro/install/");
    }
    found
}

/// The Kubernetes objects of a release.
pub struct Release(Vec<Value>);

impl Release {
    /// Renders the chart in the namespace `default`, with the YAML `values` and a secret's name.
    ///
    /// # Errors
    /// Helm's error message.
    pub fn render(name: &str, values: &str) -> Result<Release, String> {
        let dir = tempfile::tempdir().unwrap();
        let chart = dir.path().join("chart");
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/helm");
        let copied = Command::new("cp")
            .arg("-RL")
            .args([&source, &chart])
            .status();
        assert!(copied.unwrap().success());
        let templates = chart.join("templates");
        fs::write(templates.join("notes.yaml"), NOTES_TEMPLATE).unwrap();
        let values_file = dir.path().join("values.yaml");
        fs::write(&values_file, values).unwrap();
        let template = || {
            let output = Command::new("helm")
                .args(["template", name, "--namespace", "default"])
                .args(["--set", "existingSecret=keys", "--values"])
                .args([&values_file, &chart])
                .output()
                .unwrap();
            if output.status.success() {
                Ok(String::from_utf8(output.stdout).unwrap())
            } else {
                Err(String::from_utf8(output.stderr).unwrap())
            }
        };
        fs::write(chart.join("manifests"), template()?).unwrap();

        // Helm also serves as the YAML parser.
        fs::remove_dir_all(&templates).unwrap();
        fs::create_dir(&templates).unwrap();
        fs::write(templates.join("json.yaml"), TO_JSON_TEMPLATE).unwrap();
        let output = template().unwrap();
        let (_, json) = output.split_once("objects: ").unwrap();
        Ok(Release(serde_json::from_str(json).unwrap()))
    }

    pub fn objects(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    /// Returns the first object of this kind.
    pub fn object(&self, kind: &str) -> &Value {
        self.objects(kind).next().expect(kind)
    }

    /// Returns the spec of the nodes' pods.
    pub fn pod(&self) -> &Value {
        &self.object("StatefulSet")["spec"]["template"]["spec"]
    }

    pub fn notes(&self) -> &str {
        self.object("Notes")["text"].as_str().unwrap()
    }
}
