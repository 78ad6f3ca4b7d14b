import java.io.File;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.Executors;
import org.apache.pinot.common.function.FunctionRegistry;
import org.apache.pinot.common.function.TransformFunctionType;
import org.apache.pinot.common.metrics.BrokerMetrics;
import org.apache.pinot.core.plan.maker.InstancePlanMakerImplV2;
import org.apache.pinot.core.query.reduce.BrokerReduceService;
import org.apache.pinot.core.query.request.context.utils.QueryContextConverterUtils;
import org.apache.pinot.core.transport.ServerRoutingInstance;
import org.apache.pinot.segment.local.function.InbuiltFunctionEvaluator;
import org.apache.pinot.segment.local.indexsegment.immutable.ImmutableSegmentLoader;
import org.apache.pinot.segment.local.segment.creator.impl.SegmentIndexCreationDriverImpl;
import org.apache.pinot.segment.local.segment.readers.GenericRowRecordReader;
import org.apache.pinot.segment.spi.*;
import org.apache.pinot.segment.spi.creator.SegmentGeneratorConfig;
import org.apache.pinot.spi.config.table.*;
import org.apache.pinot.spi.data.Schema;
import org.apache.pinot.spi.data.readers.GenericRow;
import org.apache.pinot.spi.env.PinotConfiguration;
import org.apache.pinot.spi.query.QueryThreadContext;
import org.apache.pinot.spi.utils.*;
import org.apache.pinot.sql.parsers.CalciteSqlCompiler;

/** Writes Pinot's answer after each line of the given files, and its function names. See ../pinot_functions.py. */
public class Record {
  public static void main(String[] args) throws Exception {
    var segments = List.of(segment(args[0], "part0"), segment(args[0], "part1"));
    for (String file : List.of(args).subList(1, args.length)) {
      List<String> lines = new ArrayList<>();
      for (String line : Files.readAllLines(Path.of(file))) {
        String sql = line.split(" => ")[0];
        lines.add(sql + " => " + answer(segments, sql));
      }
      Files.write(Path.of(file), lines);
    }
    Files.write(Path.of("names.txt"), List.of(
        names("aggregate", Arrays.stream(AggregationFunctionType.values()).map(Enum::name).toList()),
        names("transform", Arrays.stream(TransformFunctionType.values()).map(TransformFunctionType::getName).toList()),
        names("scalar", FunctionRegistry.FUNCTION_MAP.keySet())));
    System.exit(0);
  }

  static String names(String kind, Collection<String> names) {
    return kind + " " + String.join(" ", names.stream().map(FunctionRegistry::canonicalize).sorted().toList());
  }

  static SegmentContext segment(String folder, String part) throws Exception {
    List<GenericRow> rows = new ArrayList<>();
    for (String line : Files.readAllLines(Path.of(folder, part + ".json"))) {
      GenericRow row = new GenericRow();
      Map<?, ?> fields = JsonUtils.stringToObject(line, Map.class);
      fields.forEach((name, value) -> row.putValue((String) name, value instanceof List<?> l ? l.toArray() : value));
      rows.add(row);
    }
    var table = JsonUtils.fileToObject(new File(folder, "table.json"), TableConfig.class);
    var config = new SegmentGeneratorConfig(table, Schema.fromFile(new File(folder, "schema.json")));
    config.setOutDir(folder);
    config.setSegmentName(part);
    var driver = new SegmentIndexCreationDriverImpl();
    driver.init(config, new GenericRowRecordReader(rows));
    driver.build();
    return new SegmentContext(ImmutableSegmentLoader.load(new File(folder, part), ReadMode.heap));
  }

  static String answer(List<SegmentContext> segments, String sql) {
    try (var context = QueryThreadContext.openForSseTest()) {
      Object value = sql.startsWith("SELECT") ? query(segments, sql)
          : new InbuiltFunctionEvaluator(sql).evaluate(new GenericRow());
      return JsonUtils.objectToString(value instanceof byte[] bytes ? BytesUtils.toHexString(bytes) : value);
    } catch (Exception e) {
      System.err.printf("%.100s: %.200s%n", sql, e);
      return "error";
    }
  }

  static Object query(List<SegmentContext> segments, String sql) throws Exception {
    var request = CalciteSqlCompiler.compileToBrokerRequest(sql);
    var query = QueryContextConverterUtils.getQueryContext(request.getPinotQuery());
    query.setEndTimeMs(System.currentTimeMillis() + 600_000);
    var threads = QueryThreadContext.contextAwareExecutorService(Executors.newCachedThreadPool());
    var plan = new InstancePlanMakerImplV2().makeInstancePlan(segments, query, threads);
    var server = new ServerRoutingInstance("server", 1, TableType.OFFLINE);
    var tables = new HashMap<>(Map.of(server, plan.execute().toDataTable()));
    var response = new BrokerReduceService(new PinotConfiguration())
        .reduceOnDataTable(request, request, tables, 600_000, BrokerMetrics.get());
    if (!response.getExceptions().isEmpty()) {
      throw new IllegalStateException(response.getExceptions().toString());
    }
    return response.getResultTable().getRows();
  }
}
