import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpServer;
import java.io.File;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.apache.pinot.segment.local.segment.creator.impl.SegmentIndexCreationDriverImpl;
import org.apache.pinot.segment.local.segment.readers.GenericRowRecordReader;
import org.apache.pinot.segment.local.utils.SegmentPushUtils;
import org.apache.pinot.segment.spi.creator.SegmentGeneratorConfig;
import org.apache.pinot.spi.config.table.TableConfig;
import org.apache.pinot.spi.data.Schema;
import org.apache.pinot.spi.data.readers.GenericRow;
import org.apache.pinot.spi.filesystem.LocalPinotFS;
import org.apache.pinot.spi.filesystem.PinotFSFactory;
import org.apache.pinot.spi.ingestion.batch.spec.SegmentGenerationJobSpec;
import org.apache.pinot.spi.utils.JsonUtils;

/** Builds and pushes segments on HTTP requests, which saves starting a JVM for each. */
public class Jobs {
  interface Job {
    void run(JsonNode input) throws Exception;
  }

  public static void main(String... port) throws Exception {
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(port[0])), 0);
    route(server, "/build", Jobs::build);
    route(server, "/push", Jobs::push);
    server.start();
  }

  static void route(HttpServer server, String path, Job job) {
    server.createContext(path, exchange -> {
      try {
        job.run(JsonUtils.inputStreamToJsonNode(exchange.getRequestBody()));
        exchange.sendResponseHeaders(200, -1);
      } catch (Throwable error) {
        error.printStackTrace();
        exchange.sendResponseHeaders(500, 0);
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
          exchange.getResponseBody().write((cause + "\n").getBytes());
        }
      }
      exchange.close();
    });
  }

  static void build(JsonNode input) throws Exception {
    List<GenericRow> rows = new ArrayList<>();
    for (JsonNode node : input.get("rows")) {
      GenericRow row = new GenericRow();
      Map<?, ?> values = JsonUtils.jsonNodeToObject(node, Map.class);
      values.forEach((name, value) -> row.putValue((String) name, value instanceof List<?> l ? l.toArray() : value));
      rows.add(row);
    }
    String directory = input.get("directory").asText();
    String name = input.get("name").asText();
    TableConfig table = JsonUtils.jsonNodeToObject(input.get("table"), TableConfig.class);
    var config = new SegmentGeneratorConfig(table, Schema.fromString(input.get("schema").toString()));
    config.setOutDir(directory);
    config.setSegmentName(name);
    var driver = new SegmentIndexCreationDriverImpl();
    driver.init(config, new GenericRowRecordReader(rows));
    driver.build();
    Release.archive(new File(directory, name), new File(directory, name + ".tar.gz"));
  }

  static void push(JsonNode input) throws Exception {
    var spec = JsonUtils.jsonNodeToObject(input.get("spec"), SegmentGenerationJobSpec.class);
    Map<String, String> files = new LinkedHashMap<>();
    input.get("files").fields().forEachRemaining(file -> files.put(file.getKey(), file.getValue().asText()));
    // A URI push looks up the URI's file system, which it uses only to delete the file on request.
    for (String uri : files.keySet()) {
      String scheme = URI.create(uri).getScheme();
      if (!PinotFSFactory.isSchemeSupported(scheme)) {
        PinotFSFactory.register(scheme, LocalPinotFS.class.getName(), null);
      }
    }
    AutoCloseable replacement = () -> {};
    if (input.get("consistent").asBoolean()) {
      var names = files.values().stream().map(path -> new File(path).getName().replace(".tar.gz", ""));
      replacement = Release.startReplacement(spec, names.toList());
    }
    switch (input.get("mode").asText()) {
      case "tar" -> SegmentPushUtils.pushSegments(spec, new LocalPinotFS(), List.copyOf(files.values()));
      case "uri" -> SegmentPushUtils.sendSegmentUris(spec, List.copyOf(files.keySet()));
      case "metadata" -> SegmentPushUtils.sendSegmentUriAndMetadata(spec, new LocalPinotFS(), files);
      default -> throw new IllegalArgumentException("the mode must be tar, uri or metadata");
    }
    replacement.close();
  }
}
