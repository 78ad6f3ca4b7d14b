import java.io.File;
import java.util.List;
import org.apache.pinot.common.utils.TarCompressionUtils;
import org.apache.pinot.segment.local.utils.ConsistentDataPushUtils;
import org.apache.pinot.spi.ingestion.batch.spec.SegmentGenerationJobSpec;

/** The calls that differ between releases. */
class Release {
  static void startServer() throws Exception {
    new Server(Cluster.settings()).start();
  }

  static void archive(File directory, File output) throws Exception {
    TarCompressionUtils.createCompressedTarFile(directory, output);
  }

  static AutoCloseable startReplacement(SegmentGenerationJobSpec spec, List<String> segments) throws Exception {
    var entries = ConsistentDataPushUtils.preUpload(spec, segments);
    return () -> ConsistentDataPushUtils.postUpload(spec, entries);
  }
}
