import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.grpc.*;
import io.grpc.stub.MetadataUtils;
import java.io.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.pinot.common.datatable.DataTable;
import org.apache.pinot.common.datatable.DataTableFactory;
import org.apache.pinot.common.proto.PinotQueryServerGrpc;
import org.apache.pinot.common.proto.Server;

/** Scans with Pinot's stub and decoder. Each line of input starts, continues or cancels a scan, and gets one line back. */
public class Scans {
  static final ObjectMapper JSON = new ObjectMapper();

  public static void main(String[] arguments) throws Exception {
    var trust = TlsChannelCredentials.newBuilder().trustManager(new File(arguments[1])).build();
    var channel = Grpc.newChannelBuilder(arguments[0], trust).build();
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    var output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
    System.setOut(System.err);
    Context.CancellableContext context = null;
    Iterator<Server.ServerResponse> responses = null;
    for (String line; (line = input.readLine()) != null; ) {
      JsonNode command = JSON.readTree(line);
      if (command.has("sql")) {
        context = Context.current().withCancellation();
        responses = context.call(() -> submit(channel, command));
      }
      if (command.has("cancel")) context.cancel(null);
      output.println(JSON.writeValueAsString(read(responses, command.path("blocks").asInt(Integer.MAX_VALUE))));
    }
  }

  static Iterator<Server.ServerResponse> submit(Channel channel, JsonNode command) {
    var request = Server.ServerRequest.newBuilder().setSql(command.get("sql").asText()).putMetadata("enableStreaming", "true");
    command.get("segments").forEach(name -> request.addSegments(name.asText()));
    command.path("metadata").fields().forEachRemaining(entry -> request.putMetadata(entry.getKey(), entry.getValue().asText()));
    var headers = new Metadata();
    if (command.has("login")) {
      headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), command.get("login").asText());
    }
    var stub = PinotQueryServerGrpc.newBlockingStub(channel);
    return stub.withInterceptors(MetadataUtils.newAttachHeadersInterceptor(headers)).submit(request.build());
  }

  static Map<String, Object> read(Iterator<Server.ServerResponse> responses, int blocks) throws IOException {
    var rows = new ArrayList<Object[]>();
    try {
      for (int block = 0; block < blocks; block++) {
        var response = responses.next();
        DataTable table = DataTableFactory.getDataTable(response.getPayload().asReadOnlyByteBuffer());
        if (response.getMetadataOrThrow("responseType").equals("metadata")) {
          return Map.of("rows", rows, "statistics", table.getMetadata());
        }
        var values = new Object[table.getNumberOfRows()][table.getDataSchema().size()];
        for (int column = 0; column < table.getDataSchema().size(); column++) {
          var nulls = table.getNullRowIds(column);
          for (int row = 0; row < values.length; row++) {
            Object value = value(table, row, column);
            values[row][column] = nulls != null && nulls.contains(row) ? null : value;
          }
        }
        Collections.addAll(rows, values);
      }
      return Map.of("rows", rows);
    } catch (StatusRuntimeException error) {
      return Map.of("error", error.getMessage());
    }
  }

  static Object value(DataTable table, int row, int column) {
    return switch (table.getDataSchema().getColumnDataType(column).getStoredType()) {
      case INT -> table.getInt(row, column);
      case LONG -> table.getLong(row, column);
      case FLOAT -> table.getFloat(row, column);
      case DOUBLE -> table.getDouble(row, column);
      case BIG_DECIMAL -> table.getBigDecimal(row, column).toPlainString();
      case STRING -> table.getString(row, column);
      case BYTES -> table.getBytes(row, column).toHexString();
      case INT_ARRAY -> table.getIntArray(row, column);
      case LONG_ARRAY -> table.getLongArray(row, column);
      case FLOAT_ARRAY -> table.getFloatArray(row, column);
      case DOUBLE_ARRAY -> table.getDoubleArray(row, column);
      case STRING_ARRAY -> table.getStringArray(row, column);
      default -> throw new IllegalArgumentException(table.getDataSchema().toString());
    };
  }
}
