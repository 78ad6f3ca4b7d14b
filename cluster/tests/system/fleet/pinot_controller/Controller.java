import java.io.File;
import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.pinot.controller.ControllerStarter;
import org.apache.pinot.spi.env.PinotConfiguration;
import org.apache.zookeeper.server.ServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;

/** ZooKeeper and a Pinot controller on the two given ports, with their data in the working directory. */
public class Controller {
  public static void main(String[] ports) throws Exception {
    ServerCnxnFactory.createFactory(new InetSocketAddress("127.0.0.1", Integer.parseInt(ports[0])), 100)
        .startup(new ZooKeeperServer(new File("zk"), new File("zk"), 3000));
    ControllerStarter controller = new ControllerStarter();
    controller.init(new PinotConfiguration(Map.<String, Object>of(
        "controller.zk.str", "127.0.0.1:" + ports[0],
        "controller.helix.cluster.name", "source",
        "controller.host", "127.0.0.1",
        "controller.port", ports[1],
        "controller.data.dir", new File("data").getAbsolutePath(),
        "controller.disable.ingestion.groovy", "false",
        "pinot.set.instance.id.to.hostname", "true")));
    controller.start();
    Thread.currentThread().join();
  }
}
