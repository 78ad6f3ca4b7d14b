import java.io.File;
import java.util.List;
import org.apache.pinot.common.utils.TarGzCompressionUtils;
import org.apache.pinot.server.starter.helix.HelixServerStarter;
import org.apache.pinot.spi.ingestion.batch.spec.SegmentGenerationJobSpec;

/** The calls that differ between releases. */
class Release {
  static void startServer() throws Exception {
    Cluster.start(new HelixServerStarter());
  }

  static void archive(File directory, File output) throws Exception {
    TarGzCompressionUtils.createTarGzFile(directory, output);
  }

  static AutoCloseable startReplacement(SegmentGenerationJobSpec spec, List<String> segments) {
    throw new UnsupportedOperationException("Pinot 0.11 has no consistent push");
  }
}
