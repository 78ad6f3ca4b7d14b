//! What a job does with its spec, for finding keys without effect.

use super::{FilePattern, JobSpec};
use crate::error::{Error, Result};
use serde_json::{Map, Value};

impl JobSpec {
    /// The spec as written, converted to JSON.
    pub fn document(text: &str) -> Result<Value> {
        let mut document: Map<String, Value> =
            serde_yaml_ng::from_str(text).map_err(|error| Error::file("job spec", error.to_string()))?;
        // A section left blank parses as empty, but an explicit null does not.
        document.retain(|_, value| !value.is_null());
        Ok(Value::Object(document))
    }

    /// Describes everything that running `document` depends on. It includes credentials: compare it, never print it.
    pub fn effect(document: &Value) -> String {
        let spec = match JobSpec::parse("", &document.to_string()) {
            Ok(spec) => spec,
            Err(error) => return error.to_string(),
        };
        let creation = spec.job_type.creates().then(|| {
            let patterns = (&spec.include_file_name_pattern, &spec.exclude_file_name_pattern);
            let input = (&spec.input_dir_uri, patterns, spec.search_recursively, spec.reading(), spec.parse_options());
            (input, spec.name_generator(), spec.overwrite_output, spec.fail_on_empty_segment)
        });
        let push = spec.job_type.pushes().then(|| (spec.push_pattern(), spec.clean_up_output_dir));
        let places = (&spec.output_dir_uri, spec.access(), &spec.table_spec, &spec.pinot_cluster_specs);
        format!("{:?}", (creation, push, places, &spec.auth_token))
    }

    /// Whether `pushFileNamePattern` selects the segment file with this path, given without its extension.
    pub fn pushes_file(&self, stem: &str) -> Result<bool> {
        let Some(pattern) = self.push_pattern() else { return Ok(true) };
        let pattern =
            FilePattern::new(pattern).map_err(|e| Error::file("job spec", format!("pushFileNamePattern: {e}")))?;
        // Patterns written for Pinot end in its extension.
        Ok(["segment", "tar.gz"].iter().any(|extension| pattern.fits(&format!("{stem}.{extension}"))))
    }

    fn push_pattern(&self) -> Option<&str> {
        self.push_job_spec.as_ref()?.push_file_name_pattern.as_deref().filter(|pattern| !pattern.is_empty())
    }
}
