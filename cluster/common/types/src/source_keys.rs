//! What each key of a stream or task map can make a node do. Authorization is derived from this.
//!
//! The readers of these maps assert that every key they look up is listed, so a new key fails the tests until it is.

/// Names a connection, whose settings fill the map.
pub const CONNECTION: &str = "connection";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyClass {
    /// Affects only how rows are read and stored.
    Plain,
    /// Selects what is read at an address or in a folder.
    Resource,
    /// Decides how credentials are sent, or which servers are trusted with them.
    Protocol,
    /// Hosts or URLs to connect to.
    Address,
    /// Becomes part of a host name.
    Region,
    /// A file, folder or bucket prefix with data.
    Path,
    /// A file with keys or certificates.
    KeyFile,
    Secret,
}

/// The last parts of keys, because most have several prefixes.
const ENDINGS: &[(KeyClass, &str)] = &[
    (
        KeyClass::Address,
        "broker.list bootstrap.servers schema.registry.rest.url sasl.oauthbearer.token.endpoint.url endpoint \
         authorityHost",
    ),
    (KeyClass::Region, "region accountName"),
    (KeyClass::Path, "inputDirURI descriptorFile"),
    (KeyClass::KeyFile, "ssl.keystore.location ssl.truststore.location gcpKey"),
    (
        KeyClass::Secret,
        "sasl.jaas.config sasl.password client.credentials.client.secret ssl.client.key ssl.key.password \
         ssl.keystore.key ssl.keystore.password ssl.truststore.password basic.auth.user.info bearer.auth.token \
         accessKey secretKey sasToken clientSecret jsonKey",
    ),
    (
        KeyClass::Protocol,
        "streamType security.protocol sasl.mechanism sasl.username sasl.login.callback.handler.class \
         client.credentials.client.id sasl.oauthbearer.header.urlencode sasl.oauthbearer.scope ssl.client.certificate \
         ssl.endpoint.identification.algorithm ssl.server.certificate ssl.keystore.certificate.chain \
         ssl.truststore.certificates authenticationType clientId managedIdentityClientId tenantId fileSystemName",
    ),
    (KeyClass::Resource, "topic.name includeFileNamePattern excludeFileNamePattern"),
    // Streams.
    (
        KeyClass::Plain,
        "client.id client.rack fetch.max.wait.ms fetch.min.bytes max.partition.fetch.bytes fetch.timeout.millis \
         max.backlog.size auto.offset.reset bad.message.policy stopOnDecodeError lost.offset.policy partition.ids \
         consumer.factory.class.name consumer.type isolation.level metadata.populate consumption.rate.limit \
         threshold.rows threshold.size threshold.segment.rows threshold.segment.size desired.size threshold.time",
    ),
    // Decoders.
    (
        KeyClass::Plain,
        "decoder.class.name format schema leading.bytes.to.strip protoClassName commentMarker delimiter escapeCharacter \
         fileFormat header multiValueDelimiter nullStringValue quoteCharacter",
    ),
    // Tasks.
    (
        KeyClass::Plain,
        "schedule tableMaxNumTasks minionInstanceTag inputFormat where lastPurgeTimeThresholdPeriod bucketTimePeriod \
         bufferTimePeriod roundBucketTimePeriod mergeType collectorType aggregationType eraseDimensionValues \
         maxNumRecordsPerSegment maxNumRecordsPerTask maxNumParallelBuckets minNumSegmentsPerTask maxNumSegmentsPerTask \
         outputSegmentMaxSize invalidRecordsThresholdPercent invalidRecordsThresholdCount nominalEntries K",
    ),
];

/// `None` for a key that nothing reads.
pub fn classify(key: &str) -> Option<KeyClass> {
    let is_ending = |ending| key.strip_suffix(ending).is_some_and(|rest: &str| rest.is_empty() || rest.ends_with('.'));
    ENDINGS.iter().find(|(_, endings)| endings.split_whitespace().any(is_ending)).map(|(class, _)| *class)
}

/// Called with each key that a reader looks up.
pub fn assert_classified(key: &str) {
    debug_assert!(classify(key).is_some(), "`{key}` is read, so add it to source_keys::ENDINGS");
}
