import java.io.File;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.LongAccumulator;
import org.apache.helix.*;
import org.apache.helix.messaging.handling.*;
import org.apache.helix.model.Message;
import org.apache.helix.participant.statemachine.*;
import org.apache.pinot.common.messages.ForceCommitMessage;
import org.apache.pinot.common.metadata.ZKMetadataProvider;
import org.apache.pinot.common.metrics.ServerMetrics;
import org.apache.pinot.core.data.manager.InstanceDataManager;
import org.apache.pinot.core.data.manager.provider.DefaultTableDataManagerProvider;
import org.apache.pinot.core.data.manager.realtime.RealtimeSegmentDataManager;
import org.apache.pinot.core.data.manager.realtime.SegmentBuildTimeLeaseExtender;
import org.apache.pinot.core.query.executor.ServerQueryExecutorV1Impl;
import org.apache.pinot.core.query.scheduler.QuerySchedulerFactory;
import org.apache.pinot.core.transport.InstanceRequestHandler;
import org.apache.pinot.core.transport.QueryServer;
import org.apache.pinot.segment.local.data.manager.TableDataManager;
import org.apache.pinot.segment.local.utils.SegmentLocks;
import org.apache.pinot.segment.local.utils.ServerReloadJobStatusCache;
import org.apache.pinot.server.access.AllowAllAccessFactory;
import org.apache.pinot.server.realtime.ControllerLeaderLocator;
import org.apache.pinot.server.realtime.ServerSegmentCompletionProtocolHandler;
import org.apache.pinot.spi.accounting.ThreadAccountantUtils;
import org.apache.pinot.spi.config.instance.InstanceDataManagerConfig;
import org.apache.pinot.spi.env.PinotConfiguration;

/** Replaces pinot-server: connects Helix to pinot-core, which consumes, upserts, commits and answers queries. */
public class Server extends StateModelFactory<Server.Segment> implements MultiTypeMessageHandlerFactory {
  final Map<String, TableDataManager> tables = new ConcurrentHashMap<>();
  final DefaultTableDataManagerProvider provider = new DefaultTableDataManagerProvider();
  final PinotConfiguration defaults = new PinotConfiguration().subset("pinot.server");
  final int port;
  final String id;
  final HelixManager helix;

  Server(PinotConfiguration settings) {
    port = settings.getProperty("pinot.server.netty.port", 0);
    id = "Server_127.0.0.1_" + port;
    helix = HelixManagerFactory.getZKHelixManager(
        settings.getProperty("pinot.cluster.name"), id, InstanceType.PARTICIPANT,
        settings.getProperty("pinot.zk.server"));
  }

  void start() throws Exception {
    var config = implement(InstanceDataManagerConfig.class, (self, method, arguments) -> setting(method));
    provider.init(config, helix, new SegmentLocks(), null, new ServerReloadJobStatusCache(id));
    SegmentBuildTimeLeaseExtender.initExecutor();
    ServerSegmentCompletionProtocolHandler.init(defaults);
    ControllerLeaderLocator.create(helix);
    serveQueries();
    helix.getStateMachineEngine().registerStateModelFactory("SegmentOnlineOfflineStateModel", this);
    helix.connect();
    helix.getMessagingService().registerMessageHandlerFactory(getMessageTypes(), this);
    var instance = helix.getConfigAccessor().getInstanceConfig(helix.getClusterName(), id);
    instance.setHostName("127.0.0.1");
    instance.addTag("DefaultTenant_OFFLINE");
    instance.addTag("DefaultTenant_REALTIME");
    helix.getConfigAccessor().setInstanceConfig(helix.getClusterName(), id, instance);
  }

  Object setting(Method getter) {
    var unset = Map.of(boolean.class, false, int.class, 0, long.class, 0L, PinotConfiguration.class, defaults);
    return switch (getter.getName()) {
      case "getInstanceId" -> id;
      case "getInstanceDataDir" -> new File("server").getAbsolutePath();
      case "shouldCheckCRCOnSegmentLoad" -> true;
      case "getAuthConfig" -> null;
      case "getDeletedSegmentsCacheSize", "getDeletedSegmentsCacheTtlMinutes" -> 100;
      default -> unset.get(getter.getReturnType());
    };
  }

  void serveQueries() throws Exception {
    var data = implement(InstanceDataManager.class, (self, method, arguments) -> switch (method.getName()) {
      case "getInstanceId" -> id;
      case "getTableDataManager" -> tables.get(arguments[0]);
      default -> throw new UnsupportedOperationException(method.getName());
    });
    var executor = new ServerQueryExecutorV1Impl();
    executor.init(defaults, data, ServerMetrics.get());
    var accountant = ThreadAccountantUtils.getNoOpAccountant();
    var scheduler = QuerySchedulerFactory.create(defaults, id, executor, accountant, new LongAccumulator(Long::max, 0));
    scheduler.start();
    var access = new AllowAllAccessFactory().create();
    new QueryServer(port, null, new InstanceRequestHandler(id, defaults, scheduler, access, accountant)).start();
  }

  static <T> T implement(Class<T> type, InvocationHandler handler) {
    return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, handler));
  }

  TableDataManager open(String name) {
    var store = helix.getHelixPropertyStore();
    var table = provider.getTableDataManager(
        ZKMetadataProvider.getTableConfig(store, name), ZKMetadataProvider.getTableSchema(store, name));
    table.start();
    return table;
  }

  public Segment createNewStateModel(String table, String segment) {
    return new Segment();
  }

  @StateModelInfo(states = {"OFFLINE", "CONSUMING", "ONLINE", "DROPPED"}, initialState = "OFFLINE")
  public class Segment extends StateModel {
    @Transition(from = "*", to = "*")
    public void change(Message message, NotificationContext context) throws Exception {
      String name = message.getResourceName();
      String segment = message.getPartitionName();
      switch (message.getToState()) {
        case "CONSUMING" -> tables.computeIfAbsent(name, Server.this::open).addConsumingSegment(segment);
        case "ONLINE" -> tables.computeIfAbsent(name, Server.this::open).addOnlineSegment(segment);
        default -> {
          TableDataManager table = tables.get(name);
          if (table != null) {
            table.offloadSegment(segment);
          }
        }
      }
    }
  }

  void handle(Message message) throws Exception {
    switch (message.getMsgSubType()) {
      case "REFRESH_SEGMENT" -> tables.get(message.getResourceName()).replaceSegment(message.getPartitionName());
      case "DELETE_TABLE" -> tables.remove(message.getResourceName()).shutDown();
      case "FORCE_COMMIT" -> {
        var commit = new ForceCommitMessage(message);
        TableDataManager table = tables.get(commit.getTableName());
        for (var segment : table.acquireAllSegments()) {
          if (segment instanceof RealtimeSegmentDataManager consuming
              && commit.getSegmentNames().contains(segment.getSegmentName())) {
            consuming.forceCommit();
          }
          table.releaseSegment(segment);
        }
      }
      default -> throw new UnsupportedOperationException(message.getMsgSubType());
    }
  }

  public MessageHandler createHandler(Message message, NotificationContext context) {
    return new MessageHandler(message, context) {
      public HelixTaskResult handleMessage() {
        var result = new HelixTaskResult();
        try {
          handle(message);
          result.setSuccess(true);
        } catch (Exception error) {
          result.setException(error);
          error.printStackTrace();
        }
        return result;
      }

      public void onError(Exception error, ErrorCode code, ErrorType type) {
        error.printStackTrace();
      }
    };
  }

  public List<String> getMessageTypes() {
    return List.of(Message.MessageType.USER_DEFINE_MSG.name());
  }

  public void reset() {}
}
