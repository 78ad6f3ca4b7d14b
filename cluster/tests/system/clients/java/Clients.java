import java.sql.*;
import java.time.OffsetDateTime;
import org.apache.pinot.client.ConnectionFactory;

/** Prints what the drivers return. Arguments: broker, controller and PostgreSQL address. */
public class Clients {
  static void print(String name, ResultSet rows) throws SQLException {
    rows.next();
    System.out.println("result " + name + "=" + rows.getLong(1));
  }

  public static void main(String[] addresses) {
    // Pinot's client threads would keep the JVM alive.
    try {
      pinot(addresses[0], addresses[1]);
      postgres(addresses[2]);
      System.exit(0);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  static void pinot(String broker, String controller) throws SQLException {
    var client = ConnectionFactory.fromHostList(broker);
    System.out.println("result count=" + client.execute("SELECT count(*) FROM flights").getResultSet(0).getLong(0));
    var empty = client.execute("SET enableNullHandling=false; SELECT sum(distance) FROM flights WHERE distance < 0");
    System.out.println("result empty=" + empty.getResultSet(0).getDouble(0));
    var jdbc = DriverManager.getConnection("jdbc:pinot://" + controller);
    var carrier = jdbc.prepareStatement("SELECT count(*) FROM flights WHERE carrier = ?");
    carrier.setString(1, "UA");
    print("carrier", carrier.executeQuery());
  }

  static void postgres(String address) throws SQLException {
    var jdbc = DriverManager.getConnection("jdbc:postgresql://" + address + "/gamay?user=me");
    var hour = jdbc.prepareStatement("SELECT count(*) FROM flights WHERE time_hour = ?");
    hour.setTimestamp(1, Timestamp.valueOf("2013-01-01 10:00:00"));
    print("local", hour.executeQuery());
    hour.setObject(1, OffsetDateTime.parse("2013-01-01T10:00-05:00"));
    print("zoned", hour.executeQuery());
    var day = jdbc.prepareStatement("SELECT count(*) FROM flights WHERE date_trunc('day', time_hour) = ?");
    day.setDate(1, Date.valueOf("2013-01-01"));
    print("day", day.executeQuery());
    var limited = jdbc.createStatement();
    limited.setMaxRows(200);
    int count = 0;
    for (var rows = limited.executeQuery("SELECT * FROM flights UNION ALL SELECT * FROM flights"); rows.next(); ) count++;
    System.out.println("result limited=" + count);
  }
}
