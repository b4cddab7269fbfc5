//! Reads the spec of a Kubernetes pod with one container, the older form of a definition.

use std::time::Duration;

use base64::Engine as _;
use serde_json::Value;
use weir_cluster::units::parse_duration;
use weir_cluster::{EtlCommunication, EtlSpec};

use super::message::{memory, variables, words};
use crate::AisError;

/// Reads a spec in base64.
pub(super) fn read(spec: &str) -> Result<EtlSpec, AisError> {
    let bytes = base64::engine::general_purpose::STANDARD.decode(spec).ok();
    let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    let text = text.ok_or_else(|| wrong("expected YAML in base64"))?;
    of(&yaml(&text)?)
}

fn wrong(what: &str) -> AisError {
    AisError::Bad(format!("spec of a pod: {what}"))
}

/// Reads one YAML document as JSON.
pub(super) fn yaml(text: &str) -> Result<Value, AisError> {
    serde_saphyr::from_str(text).map_err(|error| AisError::Bad(format!("invalid YAML: {error}")))
}

fn of(pod: &Value) -> Result<EtlSpec, AisError> {
    let text = |path: &str| pod.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let containers = pod.pointer("/spec/containers").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let [container] = containers else {
        return Err(wrong(&format!("{} containers: expected one", containers.len())));
    };
    let of_container = |path: &str| container.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let image = of_container("/image");
    if image.is_empty() {
        return Err(wrong("a container without an image"));
    }
    let port = container.pointer("/ports/0/containerPort").and_then(Value::as_u64);
    let port =
        port.and_then(|port| u16::try_from(port).ok()).filter(|_| of_container("/ports/0/name") == "default");
    let port = port.ok_or_else(|| wrong("expected a containerPort with the name default"))?;
    let health = of_container("/readinessProbe/httpGet/path");
    if !health.starts_with('/') {
        return Err(wrong("expected readinessProbe.httpGet.path, which says when it is ready"));
    }
    let note = |name: &str| text(&format!("/metadata/annotations/{name}"));
    let communication = EtlCommunication::parse(note("communication_type"));
    let (mut command, mut args) = (words(container.get("command"))?, words(container.get("args"))?);
    if !command.is_empty() {
        command.append(&mut args);
    }
    Ok(EtlSpec {
        name: text("/metadata/name").to_owned(),
        communication: communication
            .ok_or_else(|| wrong("expected communication_type hpush://, hpull:// or ws://"))?,
        start_max: parse_duration(note("wait_timeout")).unwrap_or(Duration::ZERO),
        image: image.to_owned(),
        command,
        args,
        env: variables(container.get("env"))?,
        dir: of_container("/workingDir").to_owned(),
        port,
        health: health.to_owned(),
        memory_bytes: memory(container.get("resources").unwrap_or(&Value::Null))?,
        ..EtlSpec::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EtlMessage;

    /// Like the templates of AIS's SDK.
    const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata:
  name: transformer-one
  annotations:
    communication_type: "hpull://"
    wait_timeout: 5m
spec:
  containers:
    - name: server
      image: a/one:latest
      ports:
        - name: default
          containerPort: 80
      command: ["serve", "--port", "80"]
      readinessProbe:
        httpGet:
          path: /health
          port: default
"#;

    #[test]
    fn a_pod_and_its_message() {
        let message = EtlMessage::read_yaml(POD).unwrap();
        let spec = &message.spec;
        assert_eq!((spec.name.as_str(), spec.port, spec.start_max.as_secs()), ("transformer-one", 80, 300));
        assert_eq!((spec.communication, spec.command.len()), (EtlCommunication::Pull, 3));
        let mut document = message.document().clone();
        document["name"] = "etl-other".into();
        document["communication"] = "hpush://".into();
        let message = EtlMessage::read(&serde_json::to_vec(&document).unwrap()).unwrap();
        assert_eq!(
            (message.spec.name.as_str(), message.spec.communication),
            ("etl-other", EtlCommunication::Push)
        );
    }

    #[test]
    fn arguments_alone_leave_the_command_of_the_image() {
        let spec = EtlMessage::read_yaml(&POD.replace("command:", "args:")).unwrap().spec;
        assert_eq!((spec.command.len(), spec.args.len()), (0, 3));
    }

    #[test]
    fn pods_that_cannot_run_are_refused() {
        let check = |from: &str, to: &str, word: &str| {
            let text = POD.replace(from, to);
            assert_ne!(text, POD);
            let error = EtlMessage::read_yaml(&text).unwrap_err().to_string();
            assert!(error.contains(word), "{error}");
        };
        check("image: a/one:latest", "tty: true", "image");
        check("containers:", "containers:\n    - name: second", "2 containers");
        check("path: /health", "host: h", "readinessProbe");
        check("name: default", "name: other", "containerPort");
        check("hpull://", "smoke://", "communication_type");
    }
}
