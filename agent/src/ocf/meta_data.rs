//! Reads what an agent says of itself in its action `meta-data`.
//!
//! This is no XML parser, because the output of some agents is not well formed. It accepts any order of attributes, and both kinds of quotes.

pub(super) struct MetaData {
    pub(super) parameters: Vec<Parameter>,
    pub(super) offers_promote: bool,
}

pub(super) struct Parameter {
    pub(super) name: String,
    is_required: bool,
    has_default: bool,
    is_deprecated: bool,
    /// The parameters that have taken the place of a deprecated one.
    replaced_with: Vec<String>,
}

impl MetaData {
    pub(super) fn parse(xml: &str) -> MetaData {
        let mut found = MetaData { parameters: vec![], offers_promote: false };
        let xml = without_comments(xml);

        for (tag, _) in xml.split('<').filter_map(|it| it.split_once('>')) {
            let (element, attributes) = tag.split_once(char::is_whitespace).unwrap_or((tag, ""));
            let value = |key| attribute(attributes, key).unwrap_or_default();

            match (element.trim_end_matches('/'), found.parameters.last_mut()) {
                ("action", _) => found.offers_promote |= value("name") == "promote",
                ("parameter", _) => found.parameters.push(Parameter {
                    name: value("name").to_owned(),
                    is_required: ["1", "true"].contains(&value("required")),
                    has_default: false,
                    is_deprecated: false,
                    replaced_with: vec![],
                }),
                ("content", Some(parameter)) => parameter.has_default = !value("default").is_empty(),
                ("deprecated", Some(parameter)) => parameter.is_deprecated = true,
                ("replaced-with", Some(parameter)) => parameter.replaced_with.push(value("name").to_owned()),
                (_, _) => {}
            }
        }
        found
    }

    /// The required parameters that have no default, and are set under neither their name nor an earlier one.
    pub(super) fn missing(&self, is_set: impl Fn(&str) -> bool) -> Vec<&str> {
        let has_value = |wanted: &Parameter| {
            let mut earlier = self.parameters.iter().filter(|it| it.replaced_with.contains(&wanted.name));
            wanted.has_default || is_set(&wanted.name) || earlier.any(|it| is_set(&it.name))
        };
        let required = self.parameters.iter().filter(|it| it.is_required && !it.is_deprecated);
        required.filter(|it| !has_value(it)).map(|it| it.name.as_str()).collect()
    }
}

fn without_comments(xml: &str) -> String {
    let mut parts = xml.split("<!--");
    let first = parts.next();
    first.into_iter().chain(parts.map(|it| it.split_once("-->").map_or(it, |(_, rest)| rest))).collect()
}

fn attribute<'a>(attributes: &'a str, key: &str) -> Option<&'a str> {
    let mut rest = attributes;
    loop {
        let (found, quoted) = rest.split_once('=')?;
        let quoted = quoted.trim_start();
        let quote = quoted.chars().next().filter(|it| ['"', '\''].contains(it))?;
        let (value, after) = quoted.strip_prefix(quote)?.split_once(quote)?;

        if found.trim() == key {
            return Some(value);
        }
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_required_parameter_is_missing_only_if_nothing_gives_it_a_value() {
        let meta_data = MetaData::parse(
            r#"<parameter name="binfile" required="1" unique="1"><content type="string" default=""/></parameter>
               <parameter name="nic" required="1"><content type="string" default="eth0"/></parameter>
               <parameter name="user" required="0"><content type="string"/></parameter>
               <!-- <parameter name="gone" required="1"/> -->
               <parameter required = '1'
                   name='ip'/>
               <parameter name="address" required="1"><deprecated><replaced-with name="ip"/></deprecated></parameter>"#,
        );

        assert_eq!(meta_data.missing(|_| false), ["binfile", "ip"]);
        assert_eq!(meta_data.missing(|name| name == "address"), ["binfile"]);
        assert_eq!(meta_data.missing(|name| name == "binfile"), ["ip"]);
    }

    proptest! {
        #[test]
        fn no_malformed_text_hides_a_later_parameter(
            text in "(<|>|/|<!--|-->|parameter|content|deprecated|name|default|=|'|\"| |.){0,40}",
        ) {
            let meta_data = MetaData::parse(&format!("{text}<parameter name='ip' required='1'/>"));
            prop_assert_eq!(meta_data.missing(|_| false).pop(), Some("ip"));
        }
    }
}
