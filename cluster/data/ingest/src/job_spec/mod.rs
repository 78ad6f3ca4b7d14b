//! Pinot's batch job spec: which files become segments, how those are called, and where they go.
//!
//! What only Pinot's own runners need (`executionFrameworkSpec`, class names, parallelism) is checked and not used.

mod effect;
mod name_generator;
mod pattern;

use std::collections::BTreeMap;

use serde::Deserialize;

pub use name_generator::{NameGenerator, SegmentFacts};
pub use pattern::FilePattern;

use crate::batch::ReadOptions;
use crate::error::{Error, Result};
use crate::locate::{Access, S3Access};
use crate::source::Format;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum JobType {
    SegmentCreation,
    SegmentTarPush,
    SegmentUriPush,
    SegmentMetadataPush,
    SegmentCreationAndTarPush,
    SegmentCreationAndUriPush,
    SegmentCreationAndMetadataPush,
}

impl JobType {
    pub fn creates(self) -> bool {
        !matches!(self, JobType::SegmentTarPush | JobType::SegmentUriPush | JobType::SegmentMetadataPush)
    }

    /// All three ways of pushing are one here: the file is sent, and the controller reads it.
    pub fn pushes(self) -> bool {
        self != JobType::SegmentCreation
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JobSpec {
    pub job_type: JobType,
    #[serde(default)]
    pub execution_framework_spec: Option<ExecutionFrameworkSpec>,
    #[serde(rename = "inputDirURI")]
    pub input_dir_uri: Option<String>,
    pub include_file_name_pattern: Option<String>,
    pub exclude_file_name_pattern: Option<String>,
    #[serde(default = "yes")]
    pub search_recursively: bool,
    #[serde(rename = "outputDirURI")]
    pub output_dir_uri: Option<String>,
    #[serde(default)]
    pub overwrite_output: bool,
    #[serde(default)]
    pub fail_on_empty_segment: bool,
    #[serde(default, rename = "pinotFSSpecs")]
    pub pinot_fs_specs: Vec<PinotFsSpec>,
    pub table_spec: TableSpec,
    pub record_reader_spec: Option<RecordReaderSpec>,
    #[serde(default)]
    pub segment_name_generator_spec: SegmentNameGeneratorSpec,
    #[serde(default)]
    pub pinot_cluster_specs: Vec<PinotClusterSpec>,
    #[serde(default)]
    pub push_job_spec: Option<PushJobSpec>,
    pub clean_up_output_dir: Option<bool>,
    // Taken and not used: the builder has the machine's threads, archives are not made, and there is no login yet.
    pub segment_creation_job_parallelism: Option<u32>,
    pub create_metadata_tar_gz: Option<bool>,
    pub auth_token: Option<String>,
    pub tls_spec: Option<serde_yaml_ng::Value>,
}

fn yes() -> bool {
    true
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExecutionFrameworkSpec {
    pub name: Option<String>,
    pub segment_generation_job_runner_class_name: Option<String>,
    pub segment_tar_push_job_runner_class_name: Option<String>,
    pub segment_uri_push_job_runner_class_name: Option<String>,
    pub segment_metadata_push_job_runner_class_name: Option<String>,
    pub extra_configs: Option<BTreeMap<String, serde_yaml_ng::Value>>,
}

/// How a file system is reached. Without one, credentials come from the environment.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PinotFsSpec {
    pub scheme: String,
    pub class_name: Option<String>,
    #[serde(default)]
    pub configs: Option<BTreeMap<String, serde_yaml_ng::Value>>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TableSpec {
    pub table_name: String,
    #[serde(rename = "schemaURI")]
    pub schema_uri: Option<String>,
    #[serde(rename = "tableConfigURI")]
    pub table_config_uri: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecordReaderSpec {
    pub data_format: Option<String>,
    pub class_name: Option<String>,
    pub config_class_name: Option<String>,
    #[serde(default)]
    pub configs: Option<BTreeMap<String, serde_yaml_ng::Value>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SegmentNameGeneratorSpec {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    #[serde(default)]
    pub configs: Option<BTreeMap<String, serde_yaml_ng::Value>>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PinotClusterSpec {
    #[serde(rename = "controllerURI")]
    pub controller_uri: String,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PushJobSpec {
    pub push_attempts: Option<u32>,
    pub push_parallelism: Option<u32>,
    pub push_retry_interval_millis: Option<u64>,
    pub segment_uri_prefix: Option<String>,
    pub segment_uri_suffix: Option<String>,
    pub copy_to_deep_store_for_metadata_push: Option<bool>,
    pub push_file_name_pattern: Option<String>,
    pub batch_segment_upload: Option<bool>,
}

impl JobSpec {
    /// Reads a spec in YAML (or JSON, which is YAML); `file` is what errors call it.
    pub fn parse(file: &str, text: &str) -> Result<Self> {
        let bad = |reason: String| Error::file(file, format!("job spec: {reason}"));
        for (at, _) in text.match_indices("${") {
            // `${filePathPattern:\1}` is a name generator's, not a variable.
            let rest = &text[at..];
            if !rest.starts_with("${filePathPattern:") {
                let name: String = rest.chars().take_while(|c| *c != '}' && *c != '\n').chain(['}']).collect();
                return Err(bad(format!("the variable {name} is not filled in")));
            }
        }
        let spec: Self = serde_yaml_ng::from_str(text).map_err(|e| bad(e.to_string()))?;
        let missing = |key: &str| Err(bad(format!("{:?} needs {key}", spec.job_type)));
        if spec.job_type.creates() && spec.input_dir_uri.is_none() {
            return missing("inputDirURI");
        }
        if spec.job_type.creates() && spec.record_reader_spec.is_none() {
            return missing("recordReaderSpec");
        }
        if !(spec.job_type.creates() && spec.job_type.pushes()) && spec.output_dir_uri.is_none() {
            return missing("outputDirURI");
        }
        for key in [&spec.include_file_name_pattern, &spec.exclude_file_name_pattern].into_iter().flatten() {
            FilePattern::new(key).map_err(&bad)?;
        }
        Ok(spec)
    }

    /// What `pinotFSSpecs` says of S3.
    pub fn s3_access(&self) -> S3Access {
        let Some(spec) = self.pinot_fs_specs.iter().find(|spec| matches!(spec.scheme.as_str(), "s3" | "s3a")) else {
            return S3Access::default();
        };
        let configs = texts(spec.configs.as_ref());
        let get = |key: &str| configs.get(key).cloned();
        S3Access {
            region: get("region"),
            endpoint: get("endpoint"),
            access_key: get("accessKey"),
            secret_key: get("secretKey"),
        }
    }

    /// What `pinotFSSpecs` says of the stores that the job reads.
    pub fn access(&self) -> Result<Access> {
        let mut access = Access::from(&self.s3_access());
        // The input comes last, so that its entry wins among those for Azure.
        let uris = [&self.table_spec.table_config_uri, &self.table_spec.schema_uri, &self.input_dir_uri];
        let schemes = uris.into_iter().flatten().filter_map(|uri| Some(uri.split_once("://")?.0));
        for scheme in schemes.filter(|scheme| !scheme.starts_with("s3")) {
            let Some(spec) = self.pinot_fs_specs.iter().find(|spec| spec.scheme == scheme) else { continue };
            let configs = texts(spec.configs.as_ref());
            access = access
                .with(scheme, |key| configs.get(key).cloned())
                .map_err(|reason| Error::file("job spec", format!("pinotFSSpecs for {scheme}: {reason}")))?;
        }
        Ok(access)
    }

    /// Whether a file of the input folder is one of the job's; `below` is its path from there.
    pub fn takes(&self, path: &str, below: &str) -> Result<bool> {
        let fits = |pattern: &Option<String>| -> Result<Option<bool>> {
            let pattern = pattern.as_deref().filter(|pattern| !pattern.is_empty()).map(FilePattern::new).transpose();
            Ok(pattern
                .map_err(|e| Error::file("job spec", e))?
                .map(|pattern| pattern.fits(path) || pattern.fits(below)))
        };
        Ok(fits(&self.include_file_name_pattern)?.unwrap_or(true)
            && !fits(&self.exclude_file_name_pattern)?.unwrap_or(false))
    }

    /// The files' format, where it is said, and how they are read.
    pub fn reading(&self) -> Result<(Option<Format>, ReadOptions)> {
        let spec = self.record_reader_spec.as_ref().expect("a job that reads files has it");
        let bad = |reason: String| Error::file("job spec", format!("recordReaderSpec: {reason}"));
        // `org.apache.pinot.plugin.inputformat.avro.AvroRecordReader`
        let of_class = |class: &String| {
            let name = class.rsplit('.').next()?.strip_suffix("RecordReader")?;
            Format::from_name(name)
        };
        let format = match &spec.data_format {
            None => spec.class_name.as_ref().and_then(of_class),
            Some(name) => Some(Format::from_name(name).ok_or_else(|| {
                bad(format!("dataFormat `{name}` is none of csv, tsv, json, jsonl, parquet, avro, orc, pinot"))
            })?),
        };
        let options = ReadOptions::from_properties(&texts(spec.configs.as_ref())).map_err(bad)?;
        Ok((format, options))
    }

    pub fn parse_options(&self) -> Result<crate::ParseOptions> {
        let configs = self.record_reader_spec.as_ref().and_then(|spec| spec.configs.as_ref());
        crate::ParseOptions::from_properties(&texts(configs))
            .map_err(|reason| Error::file("job spec", format!("recordReaderSpec: {reason}")))
    }

    pub fn name_generator(&self) -> Result<NameGenerator> {
        let spec = &self.segment_name_generator_spec;
        NameGenerator::new(spec.kind.as_deref(), &texts(spec.configs.as_ref()))
            .map_err(|reason| Error::file("job spec", format!("segmentNameGeneratorSpec: {reason}")))
    }
}

/// Values as the texts that Pinot takes them for.
fn texts(configs: Option<&BTreeMap<String, serde_yaml_ng::Value>>) -> BTreeMap<String, String> {
    let text = |value: &serde_yaml_ng::Value| match value {
        serde_yaml_ng::Value::String(text) => Some(text.clone()),
        serde_yaml_ng::Value::Bool(value) => Some(value.to_string()),
        serde_yaml_ng::Value::Number(value) => Some(value.to_string()),
        _ => None,
    };
    configs.into_iter().flatten().filter_map(|(key, value)| Some((key.clone(), text(value)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPEC: &str = r"
executionFrameworkSpec:
  name: 'standalone'
  segmentGenerationJobRunnerClassName: 'org.apache.pinot.plugin.ingestion.batch.standalone.SegmentGenerationJobRunner'
jobType: SegmentCreationAndTarPush
inputDirURI: 'examples/batch/rawdata'
includeFileNamePattern: 'glob:**/*.csv'
outputDirURI: 'examples/batch/segments'
overwriteOutput: true
pinotFSSpecs:
  - scheme: file
    className: org.apache.pinot.spi.filesystem.LocalPinotFS
  - scheme: s3
    className: org.apache.pinot.plugin.filesystem.S3PinotFS
    configs: {region: us-west-2, accessKey: 'a', secretKey: 'b'}
recordReaderSpec:
  dataFormat: 'csv'
  className: 'org.apache.pinot.plugin.inputformat.csv.CSVRecordReader'
  configClassName: 'org.apache.pinot.plugin.inputformat.csv.CSVRecordReaderConfig'
  configs: {delimiter: '|', multiValueDelimiter: ''}
tableSpec:
  tableName: 'airlineStats'
  schemaURI: 'http://localhost:9000/tables/airlineStats/schema'
  tableConfigURI: 'http://localhost:9000/tables/airlineStats'
segmentNameGeneratorSpec:
  type: normalizedDate
  configs: {segment.name.prefix: 'batch'}
pinotClusterSpecs:
  - controllerURI: 'http://localhost:9000'
pushJobSpec:
  pushAttempts: 2
";

    #[test]
    fn a_spec_of_pinot() {
        let spec = JobSpec::parse("job.yaml", SPEC).expect("a spec");
        assert!(spec.job_type.creates() && spec.job_type.pushes() && spec.search_recursively);
        assert_eq!(spec.s3_access().region.as_deref(), Some("us-west-2"));
        let (format, read) = spec.reading().expect("a format");
        assert_eq!((format, read.delimiter), (Some(Format::CSV), Some(b'|')));
        let takes = |name: &str| spec.takes(&format!("/data/in/{name}"), name).expect("a pattern");
        assert!(takes("a.csv") && !takes("a.json"));
        // The reader's class alone says the format too.
        let by_class =
            SPEC.replace("  dataFormat: 'csv'\n", "").replace("csv.CSVRecordReader'", "avro.AvroRecordReader'");
        let spec = JobSpec::parse("job.yaml", &by_class).expect("a spec");
        assert_eq!(spec.reading().expect("a format").0, Some(Format::Avro));
        let wrong = |from: &str, to: &str| {
            JobSpec::parse("job.yaml", &SPEC.replace(from, to)).expect_err("it is wrong").to_string()
        };
        assert!(wrong("AndTarPush", "AndPrayer").contains("SegmentCreationAndPrayer"));
        assert!(wrong("overwriteOutput", "overwriteOutputs").contains("overwriteOutputs"));
        assert!(wrong("inputDirURI: 'examples/batch/rawdata'", "").contains("inputDirURI"));
        assert!(wrong("examples/batch/rawdata", "in/${day}").contains("${day}"));
    }
}
