//! Parses collections, tuples, vectors and user types: as CQL literals, in cqlsh's looser form, or as dsbulk's JSON.
//! The type guides the parser, so it also bounds the recursion.

use std::borrow::Cow;

use client::Value;
use cql_value::{Type, UserType};

use super::options::Options;
use super::values;
use crate::command::unquote;
use crate::literal::is_nested;

/// Whether `ty` is `part`, or has it at any depth.
pub(super) fn holds(ty: &Type, part: &Type) -> bool {
    ty == part || ty.components().into_iter().any(|inner| holds(inner, part))
}

pub(super) fn parse(ty: &Type, text: &str, options: &Options) -> Result<Vec<u8>, String> {
    let mut parser = Parser { rest: text, options };
    let value = parser.composite(ty)?;
    if parser.rest.trim().is_empty() { Ok(value) } else { Err(parser.expected("the end of the value")) }
}

struct Parser<'a> {
    rest: &'a str,
    options: &'a Options,
}

impl<'a> Parser<'a> {
    fn composite(&mut self, ty: &Type) -> Result<Vec<u8>, String> {
        let brackets = [('[', ']'), ('{', '}'), ('(', ')')].into_iter().find(|(open, _)| self.accept(*open));
        let (_, close) = brackets.ok_or_else(|| self.expected(&format!("a {} in brackets", ty.cql_name())))?;
        let types = ty.components();
        let mut parts: Vec<Value> = if matches!(ty, Type::User(_)) { vec![None; types.len()] } else { Vec::new() };
        let mut is_open = !self.accept(close);
        while is_open {
            match ty {
                Type::User(user) => {
                    let position = self.field_name(user)?;
                    self.expect(':')?;
                    parts[position] = self.value(types[position], false)?;
                }
                Type::Map(_) => {
                    parts.push(self.value(types[0], true)?);
                    self.expect(':')?;
                    parts.push(self.value(types[1], false)?);
                }
                Type::Tuple(_) => {
                    let ty = types.get(parts.len()).ok_or_else(|| self.expected("the end of the tuple"))?;
                    parts.push(self.value(ty, false)?);
                }
                _ => parts.push(self.value(types[0], false)?),
            }
            is_open = self.accept(',');
            if !is_open {
                self.expect(close)?;
            }
        }
        if let Type::Vector(_, dimension) = ty
            && parts.len() != usize::from(*dimension)
        {
            return Err(format!("expected a vector of {dimension} elements, found {}", parts.len()));
        }
        if matches!(ty, Type::Tuple(_)) {
            parts.resize(types.len(), None);
        }
        cql_value::composite(ty, parts.into_iter().map(|part| part.map(Cow::Owned)).collect())
    }

    fn value(&mut self, ty: &Type, is_key: bool) -> Result<Value, String> {
        let ty = ty.unfrozen();
        if let Some(text) = self.string()? {
            // The key of a JSON object is a string whatever its type.
            let convert = if is_nested(ty) { parse } else { values::scalar };
            return convert(ty, &text, self.options).map(Some);
        }
        if is_nested(ty) && self.rest.starts_with(['[', '{', '(']) {
            return self.composite(ty).map(Some);
        }
        // cqlsh writes a time without quotes.
        let word = self.word(is_key.then_some(if *ty == Type::Time { ": " } else { ":" }));
        let has_commas = self.options.decimal_separator() == ',' || self.options.thousands_separator == Some(',');
        if has_commas && matches!(self.rest.as_bytes(), [b',', b'0'..=b'9', ..]) {
            return Err(format!("the comma after {word:.40} may separate digits or elements; write [1.5, 2]"));
        }
        let is_text = matches!(ty, Type::Text | Type::Ascii);
        if word.is_empty() || word.eq_ignore_ascii_case("null") || is_text && word == self.options.null() {
            return Ok(None);
        }
        let value = if is_nested(ty) { parse(ty, word, self.options) } else { values::scalar(ty, word, self.options) };
        if value.is_err() && word == self.options.null() { Ok(None) } else { value.map(Some) }
    }

    fn field_name(&mut self, user: &UserType) -> Result<usize, String> {
        let name = self.string()?.unwrap_or_else(|| self.word(Some(":")).to_owned());
        let find = |name: &str| user.fields.iter().position(|(field, _)| field == name);
        let found = find(&name).or_else(|| find(&name.to_lowercase()));
        found.ok_or_else(|| format!("type {} has no field {name:.40}", user.name))
    }

    /// A string of CQL or of JSON.
    fn string(&mut self) -> Result<Option<String>, String> {
        self.rest = self.rest.trim_start();
        let found = if self.rest.starts_with('\'') {
            unquote(self.rest)
        } else if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            let text = strings.next().and_then(Result::ok);
            text.zip(self.rest.get(strings.byte_offset()..))
        } else {
            return Ok(None);
        };
        let (text, rest) = found.ok_or_else(|| self.expected("a complete string"))?;
        self.rest = rest;
        Ok(Some(text))
    }

    fn word(&mut self, colon: Option<&str>) -> &'a str {
        let end = self.rest.find([',', ']', '}', ')']).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(colon.and_then(|colon| self.rest[..end].find(colon)).unwrap_or(end));
        self.rest = rest;
        word.trim()
    }

    fn accept(&mut self, symbol: char) -> bool {
        let Some(rest) = self.rest.trim_start().strip_prefix(symbol) else { return false };
        self.rest = rest;
        true
    }

    fn expect(&mut self, symbol: char) -> Result<(), String> {
        if self.accept(symbol) { Ok(()) } else { Err(self.expected(&symbol.to_string())) }
    }

    fn expected(&self, what: &str) -> String {
        format!("expected {what}, found '{:.40}'", self.rest)
    }
}
