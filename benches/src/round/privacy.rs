//! Keeps the path of a recording and the names of its keys out of the results, because users share the page and the JSON.

use xxhash_rust::xxh3::xxh3_64;

use crate::parameters::{Parameters, Scenario};
use crate::round::Benchmark;

/// The options whose values have paths on the user's machine.
const WITH_PATHS: [&str; 3] = ["--server", "--dir", "--peer"];

/// Such as `FILE-3fa2`. The digits keep runs with different values from being joined, and are too few to reveal one.
fn stand_in(placeholder: &str, value: &str) -> String {
    format!("{placeholder}-{:04x}", xxh3_64(value.as_bytes()) & 0xffff)
}

impl Benchmark {
    /// What the results show instead of `value`, if the parameter `name` is private.
    pub(super) fn stand_in(&self, name: &str, value: &str) -> Option<String> {
        let param = self.parameter(name)?;
        (param.is_private)(value).then(|| stand_in(param.placeholder, value))
    }

    pub(super) fn public_scenario(&self, scenario: &Scenario) -> Scenario {
        let mut public = scenario.clone();
        for (name, value) in &mut public.0 {
            if let Some(stand_in) = self.stand_in(name, value) {
                *value = stand_in;
            }
        }
        public
    }

    pub(crate) fn public_parameters(&self, params: &Parameters) -> Parameters {
        let mut public = params.clone();
        for (name, values) in &mut public {
            if let Some(stand_in) = self.stand_in(name, &values.join(",")) {
                *values = vec![stand_in];
            }
        }
        public
    }

    /// The `options` of a run with these parameters. Beside a private parameter, they show no path either.
    pub(crate) fn public_options(
        &self,
        params: &Parameters,
        mut options: Vec<String>,
    ) -> Vec<String> {
        if self.public_parameters(params) != *params {
            for index in 1..options.len() {
                if WITH_PATHS.contains(&options[index - 1].as_str()) {
                    options[index] = stand_in("PATH", &options[index]);
                }
            }
        }
        options
    }

    /// A remark may list the parameters, or begin with the path of a file that could not be read.
    pub(super) fn public_remark(&self, params: &Parameters, mut remark: String) -> String {
        for (name, values) in params {
            let value = values.join(",");
            if let Some(stand_in) = self.stand_in(name, &value) {
                remark = remark.replace(&format!("{name}={value}"), &format!("{name}={stand_in}"));
                if let Some(rest) = remark.strip_prefix(&format!("{value}: ")) {
                    remark = format!("{stand_in}: {rest}");
                }
            }
        }
        remark
    }
}
