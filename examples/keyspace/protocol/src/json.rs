//! Translates between protobuf and the JSON of etcd's gateway.
//!
//! Bytes are base64, and enums are names. Integers arrive as numbers or strings, and leave as strings.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::{Map, Value};

use crate::schema::{Field, Kind, Malformed, Schema, Wire};

impl Schema {
    /// Encodes a JSON object as protobuf.
    pub fn from_json(&self, json: &Value) -> Result<Vec<u8>, Malformed> {
        self.encode(json, 0)
    }

    /// Decodes a response. Fields that are absent on the wire are omitted.
    pub fn to_json(&self, bytes: &[u8]) -> Result<Value, Malformed> {
        let mut object = Map::new();
        self.visit(bytes, &mut |field, wire| {
            let value = match (field.kind, wire) {
                (Kind::Message(schema), Wire::Bytes(bytes)) => schema().to_json(bytes)?,
                (Kind::Text, Wire::Bytes(bytes)) => String::from_utf8_lossy(bytes).into(),
                (_, Wire::Bytes(bytes)) => STANDARD.encode(bytes).into(),
                (Kind::Bool, Wire::Number(number)) => (number != 0).into(),
                (Kind::Signed, Wire::Number(number)) => number.cast_signed().to_string().into(),
                (Kind::Enum(names), Wire::Number(number)) => names.get(number as usize).copied().into(),
                (_, Wire::Number(number)) => number.to_string().into(),
            };
            let empty = if field.is_repeated { Value::Array(Vec::new()) } else { Value::Null };
            match object.entry(field.name).or_insert(empty) {
                Value::Array(values) => values.push(value),
                single => *single = value,
            }
            Ok(())
        })?;
        Ok(object.into())
    }

    /// Whether the JSON of this message may have a field with this name.
    pub fn has_field(&self, name: &str) -> bool {
        self.field(name).is_some()
    }

    fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| letters(field.name).eq(letters(name)))
    }

    fn encode(&self, json: &Value, depth: usize) -> Result<Vec<u8>, Malformed> {
        self.check_depth(depth)?;
        let object = json.as_object();
        let object =
            object.ok_or_else(|| Malformed::Invalid(format!("{} must be a JSON object", self.name)))?;
        let (mut bytes, mut seen) = (Vec::new(), Vec::new());
        for (name, value) in object {
            let field = self.field(name).ok_or_else(|| self.unknown_field(&format_args!("{name:?}")))?;
            if seen.contains(&field.tag) {
                return Err(Malformed::Invalid(format!("{}.{} is given twice", self.name, field.name)));
            }
            seen.push(field.tag);
            let values = match value {
                Value::Null => &[],
                Value::Array(values) if field.is_repeated => &values[..],
                single => std::slice::from_ref(single),
            };
            values.iter().try_for_each(|value| self.encode_value(field, value, depth, &mut bytes))?;
        }
        Ok(bytes)
    }

    fn encode_value(
        &self,
        field: &Field,
        json: &Value,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Malformed> {
        let expected = |what| {
            let value = if field.name == "password" { "invalid".to_owned() } else { json.to_string() };
            Malformed::Invalid(format!("{}.{} is {value:.40}: give {what}", self.name, field.name))
        };
        let text = json.as_str();
        let number = match field.kind {
            Kind::Bool => json.as_bool().ok_or_else(|| expected("true or false"))?.into(),
            Kind::Signed => {
                let number = json.as_i64().or_else(|| whole_float(json)).or_else(|| text?.parse().ok());
                number.ok_or_else(|| expected("an integer of 64 bits"))?.cast_unsigned()
            }
            Kind::Unsigned => {
                let number = json
                    .as_u64()
                    .or_else(|| whole_float(json)?.try_into().ok())
                    .or_else(|| text?.parse().ok());
                number.ok_or_else(|| expected("an unsigned integer of 64 bits"))?
            }
            Kind::Enum(names) => {
                let named = names.iter().position(|name| Some(*name) == text).map(|at| at as u64);
                named.or(json.as_u64()).ok_or_else(|| self.unknown_value(field, json, names))?
            }
            Kind::Bytes => {
                let decoded =
                    text.and_then(|text| STANDARD.decode(text).or_else(|_| URL_SAFE.decode(text)).ok());
                return append(field, &decoded.ok_or_else(|| expected("a string in base64"))?, out);
            }
            Kind::Text => return append(field, text.ok_or_else(|| expected("a string"))?.as_bytes(), out),
            Kind::Message(schema) => return append(field, &schema().encode(json, depth + 1)?, out),
        };
        encode_key(field.tag, WireType::Varint, out);
        encode_varint(number, out);
        Ok(())
    }
}

/// A number such as `10.0`. From 2^53 on, a float may have been rounded, and would name another lease or revision.
fn whole_float(json: &Value) -> Option<i64> {
    let number = json.as_f64()?;
    let is_exact = number.fract() == 0.0 && number.abs() < (1_u64 << f64::MANTISSA_DIGITS) as f64;
    is_exact.then_some(number as i64)
}

fn append(field: &Field, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
    encode_key(field.tag, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend(bytes);
    Ok(())
}

/// Makes `range_end` and `rangeEnd` equal.
fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
}
