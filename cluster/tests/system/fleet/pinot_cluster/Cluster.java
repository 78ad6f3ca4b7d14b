import java.io.File;
import java.net.InetSocketAddress;
import org.apache.pinot.broker.broker.helix.HelixBrokerStarter;
import org.apache.pinot.controller.ControllerStarter;
import org.apache.pinot.spi.env.PinotConfiguration;
import org.apache.pinot.spi.services.ServiceStartable;
import org.apache.pinot.spi.utils.JsonUtils;
import org.apache.zookeeper.server.ServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;

/** ZooKeeper on the first port, Pinot as settings.json describes it, and then Jobs on the second port. */
public class Cluster {
  public static void main(String[] ports) {
    try {
      ServerCnxnFactory.createFactory(new InetSocketAddress("127.0.0.1", Integer.parseInt(ports[0])), 100)
          .startup(new ZooKeeperServer(new File("zk"), new File("zk"), 6000));
      start(new ControllerStarter());
      start(new HelixBrokerStarter());
      Release.startServer();
      Jobs.main(ports[1]);
    } catch (Throwable error) {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    }
  }

  static void start(ServiceStartable service) throws Exception {
    service.init(settings());
    service.start();
  }

  @SuppressWarnings("unchecked")
  static PinotConfiguration settings() throws Exception {
    return new PinotConfiguration(JsonUtils.fileToObject(new File("settings.json"), java.util.Map.class));
  }
}
