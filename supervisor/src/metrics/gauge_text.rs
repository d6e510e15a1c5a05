//! The text of the gauges of one scrape.
//!
//! A registry takes 1 to 3 kB for each series, which adds up to over 100 MB with 10,000 nodes. So the gauges with a series for every node,
//! instance or problem are written directly, exactly as a registry would write them.

use super::{MetricsError, encode};
use prometheus::Registry;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct GaugeText {
    by_name: BTreeMap<String, String>,
}

/// One line of a gauge that is 0 or 1, without the gauge's name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Series(String);

impl Series {
    pub(super) fn one<const N: usize>(labels: [(&str, &str); N]) -> Series {
        Series::new(labels, true)
    }

    pub(super) fn new<const N: usize>(mut labels: [(&str, &str); N], value: bool) -> Series {
        labels.sort_unstable();
        let labels = labels.map(|(name, value)| format!("{name}=\"{}\"", escaped(value)));
        Series(format!("{{{}}} {}\n", labels.join(","), u8::from(value)))
    }
}

fn escaped(label_value: &str) -> String {
    label_value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n")
}

impl GaugeText {
    /// Adds a gauge, unless it has no series. Equal series are written once.
    pub(super) fn add(&mut self, name: &str, help: &str, series: impl IntoIterator<Item = Series>) {
        let series = BTreeSet::from_iter(series);
        if series.is_empty() {
            return;
        }

        let mut text = format!("# HELP {name} {help}\n# TYPE {name} gauge\n");
        for Series(line) in series {
            text.push_str(name);
            text.push_str(&line);
        }
        self.by_name.insert(name.to_owned(), text);
    }

    pub(super) fn add_registry(&mut self, registry: &Registry) -> Result<(), MetricsError> {
        for family in registry.gather() {
            self.by_name.insert(family.name().to_owned(), encode(&[family])?);
        }
        Ok(())
    }

    /// Appends the gauges, sorted by name.
    pub(super) fn append_to(self, text: &mut String) {
        text.extend(self.by_name.into_values());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::add;
    use prometheus::{IntGaugeVec, Opts};

    #[test]
    fn a_gauge_is_written_as_by_a_registry() {
        let rows = [("n10", "", true), ("n1", "", false), ("n2", "rack/\"a\\b\"\n", true), ("n10", "", true)];

        let registry = Registry::new();
        let gauge = add(&registry, IntGaugeVec::new(Opts::new("ha_x", "Help."), &["node", "about"])).unwrap();
        for (node, about, value) in rows {
            gauge.with_label_values(&[node, about]).set(value.into());
        }

        let (mut gauges, mut text) = (GaugeText::default(), String::new());
        let series = rows.map(|(node, about, value)| Series::new([("node", node), ("about", about)], value));
        gauges.add("ha_x", "Help.", series);
        gauges.add("ha_empty", "Help.", []);
        gauges.append_to(&mut text);

        assert_eq!(text, encode(&registry.gather()).unwrap());
    }
}
