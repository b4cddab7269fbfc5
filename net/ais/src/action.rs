//! The action message: the JSON body of most AIS requests that change or ask something.

use serde_json::Value;

use crate::AisError;
use crate::json_fields::Fields;
use crate::message::tree;

/// The body of most AIS requests: `{"action":..,"name":..,"value":..}`, all optional.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ActionMsg {
    /// The action's name; empty if the HTTP method alone determines the action.
    pub action: String,
    /// The name of the thing that the action applies to.
    pub name: String,
    /// The action's arguments: any JSON value, or a JSON text inside a JSON string.
    pub value: Value,
}

impl ActionMsg {
    /// Reads a body. An empty body is an empty message.
    pub fn parse(body: &[u8]) -> Result<Self, AisError> {
        if body.iter().all(u8::is_ascii_whitespace) {
            return Ok(Self::default());
        }
        let mut json = tree(body, "action message")?;
        let fields = Fields::of(&json, "action message")?;
        let (action, name) = (fields.text("action")?.to_owned(), fields.text("name")?.to_owned());
        // The value is moved, because a copy would double the memory of a large message. Of names that differ only in
        // case, the one in lower case is the last.
        let mut all = json.as_object_mut().into_iter().flatten();
        let value = all.rfind(|(key, _)| key.eq_ignore_ascii_case("value")).map(|(_, value)| value.take());
        Ok(Self { action, name, value: value.unwrap_or_default() })
    }

    /// The value, decoded once more if it is JSON inside a string.
    pub fn value(&self) -> Result<Value, AisError> {
        match &self.value {
            Value::String(text) if text.trim().is_empty() => Ok(Value::Null),
            Value::String(text) => tree(text.as_bytes(), &format!("value of {:?}", self.action)),
            other => Ok(other.clone()),
        }
    }

    /// The error for an unknown action; `what` names the kind of object it was sent to.
    pub(crate) fn unknown(&self, what: &'static str) -> AisError {
        AisError::Action { action: self.action.clone(), what }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn messages() {
        let check = |body: &str, action: &str, name: &str, value: Value| {
            let msg = ActionMsg::parse(body.as_bytes()).unwrap();
            assert_eq!(
                (msg.action.as_str(), msg.name.as_str(), msg.value().unwrap()),
                (action, name, value),
                "{body}"
            );
        };
        check("", "", "", Value::Null);
        check(" \n", "", "", Value::Null);
        check("null", "", "", Value::Null);
        check(r#"{"action":"list","name":"","value":null}"#, "list", "", Value::Null);
        check(
            r#"{"Action":"start","NAME":null,"Value":{"Kind":"lru"},"x":1}"#,
            "start",
            "",
            json!({"Kind": "lru"}),
        );
        check(
            r#"{"action":"ec-encode","value":"{\"data_slices\":1}"}"#,
            "ec-encode",
            "",
            json!({"data_slices": 1}),
        );
        for bad in ["[1]", "{", "\"x\"", r#"{"action":1}"#, "\u{1}"] {
            assert_eq!(ActionMsg::parse(bad.as_bytes()).unwrap_err().status(), 400, "{bad}");
        }
        let deep = "[".repeat(100_000);
        assert!(ActionMsg::parse(deep.as_bytes()).is_err());
    }
}
