import com.fasterxml.jackson.databind.JsonNode;
import java.io.File;
import java.io.IOException;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import org.apache.pinot.segment.local.segment.creator.impl.SegmentIndexCreationDriverImpl;
import org.apache.pinot.segment.local.segment.readers.GenericRowRecordReader;
import org.apache.pinot.segment.spi.creator.SegmentGeneratorConfig;
import org.apache.pinot.spi.config.table.TableConfig;
import org.apache.pinot.spi.data.Schema;
import org.apache.pinot.spi.data.readers.GenericRow;
import org.apache.pinot.spi.utils.JsonUtils;

/** For each argument NAME, has Pinot build the directory NAME and NAME.tar.gz from NAME.json. */
public class Build {
  public static void main(String[] names) throws Exception {
    for (String name : names) {
      System.out.println("building " + name);
      JsonNode input = JsonUtils.fileToObject(new File(name + ".json"), JsonNode.class);
      TableConfig table = JsonUtils.jsonNodeToObject(input.get("table"), TableConfig.class);
      var config = new SegmentGeneratorConfig(table, Schema.fromString(input.get("schema").toString()));
      config.setOutDir(new File("").getAbsolutePath());
      config.setSegmentName(name);
      var driver = new SegmentIndexCreationDriverImpl();
      driver.init(config, new GenericRowRecordReader(rows(input)));
      driver.build();
      archive(new File(name), new File(name + ".tar.gz"));
    }
    System.exit(0);
  }

  static List<GenericRow> rows(JsonNode input) throws IOException {
    List<GenericRow> rows = new ArrayList<>();
    for (int n = 0; n < input.get("rows").asInt(); n++) {
      GenericRow row = new GenericRow();
      for (JsonNode column : input.get("columns")) {
        row.putValue(column.get("name").asText(), value(column.get("type").asText(), column.get("values").get(n)));
      }
      rows.add(row);
    }
    return rows;
  }

  static Object value(String type, JsonNode node) throws IOException {
    if (node.isNull()) {
      return null;
    }
    if (node.isArray()) {
      List<Object> items = new ArrayList<>();
      for (JsonNode item : node) {
        items.add(value(type, item));
      }
      return items.toArray();
    }
    String text = node.asText();
    return switch (type) {
      case "INT" -> Integer.valueOf(text);
      case "LONG", "TIMESTAMP" -> Long.valueOf(text);
      case "FLOAT" -> Float.valueOf(text);
      case "DOUBLE" -> Double.valueOf(text);
      case "BOOLEAN" -> Boolean.valueOf(text);
      case "BIG_DECIMAL" -> new BigDecimal(text);
      case "BYTES" -> HexFormat.of().parseHex(text);
      case "MAP" -> JsonUtils.stringToObject(text, Map.class);
      default -> text;
    };
  }

  static void archive(File directory, File output) throws Exception {
    String utils = "org.apache.pinot.common.utils.";
    try {
      Class.forName(utils + "TarCompressionUtils")
          .getMethod("createCompressedTarFile", File.class, File.class).invoke(null, directory, output);
    } catch (ClassNotFoundException olderRelease) {
      Class.forName(utils + "TarGzCompressionUtils")
          .getMethod("createTarGzFile", File.class, File.class).invoke(null, directory, output);
    }
  }
}
