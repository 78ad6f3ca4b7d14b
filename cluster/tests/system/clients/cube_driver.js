// The npm package @cubejs-backend/pinot-driver: its driver, and the SQL that its dialect writes.
const assert = require("assert");
const { PinotDriver } = require("@cubejs-backend/pinot-driver");

const broker = new URL(process.env.BROKER);
const driver = new PinotDriver({ host: broker.hostname, port: broker.port, queryTimeout: 60, nullHandling: "true" });
const dialect = Object.create(PinotDriver.dialectClass().prototype);
dialect.timezone = "America/New_York";

async function check(sql, expected, values) {
    assert.deepStrictEqual(await driver.query(sql, values), expected, sql);
}

(async () => {
    await driver.testConnection();
    await check("SELECT carrier, COUNT(*) AS c FROM flights WHERE origin = ? GROUP BY carrier ORDER BY c DESC LIMIT 2",
        [{ carrier: "B6", c: 42076 }, { carrier: "DL", c: 20701 }], ["JFK"]);
    const first = await driver.downloadQueryResults(
        "SELECT time_hour, carrier, arr_delay * 1.5 AS late FROM flights WHERE tailnum = ? ORDER BY time_hour LIMIT 1", ["N14228"], {});
    assert.deepStrictEqual(first.types.map((column) => column.type), ["timestamp", "text", "double"]);
    assert.deepStrictEqual(first.rows, [{ time_hour: "2013-01-01 10:00:00.0", carrier: "UA", late: 16.5 }]);
    await assert.rejects(driver.query("SELECT nothing FROM flights"), /unknown column nothing/);

    // Time dimensions: a grain in the user's zone, a bin with an origin of its own, a range, the series to join with.
    const local = dialect.convertTz("time_hour");
    const grain = (unit) => dialect.timeGroupedColumn(unit, local);
    const busiest = (time) => `SELECT ${time} AS t, COUNT(*) AS n FROM flights GROUP BY ${time} ORDER BY n DESC, t${dialect.limitOffsetClause(1, 1)}`;
    await check(busiest(grain("day")), [{ t: "2013-07-11 00:00:00.0", n: 1006 }]);
    await check(busiest(grain("week")), [{ t: "2013-07-22 00:00:00.0", n: 6740 }]);
    await check(busiest(grain("month")), [{ t: "2013-08-01 00:00:00.0", n: 29327 }]);
    await check(busiest(grain("quarter")), [{ t: "2013-04-01 00:00:00.0", n: 85369 }]);
    await check(busiest(dialect.dateBin("10 minute", "time_hour", "2013-01-01T00:05:00.000")), [{ t: "2013-09-20 11:55:00.0", n: 94 }]);
    const march = "'2013-03-01 00:00:00.000'";
    await check(`SELECT COUNT(*) AS n FROM flights WHERE time_hour >= ${dialect.subtractInterval(march, "1 month")}
                 AND time_hour < ${dialect.addInterval(march, "2 day")}`, [{ n: 26710 }]);
    const series = [["2013-01-01 00:00:00.000", "2013-01-31 23:59:59.999"], ["2013-02-01 00:00:00.000", "2013-02-28 23:59:59.999"]];
    await check(`${dialect.seriesSql({ timeSeries: () => series })} ORDER BY 1`, [
        { date_from: "2013-01-01 00:00:00.0", date_to: "2013-01-31 23:59:59.999" },
        { date_from: "2013-02-01 00:00:00.0", date_to: "2013-02-28 23:59:59.999" }]);

    // The forms of its SQL templates: a filter, an order with NULLs last, a division, a literal of time.
    await check("SELECT COUNT(*) FILTER (WHERE arr_delay > 60) AS late, LISTAGG(DISTINCT origin, ',') AS origins FROM flights",
        [{ late: 27789, origins: "EWR,JFK,LGA" }]);
    await check("SELECT carrier, SUM(arr_delay) AS d FROM flights GROUP BY carrier ORDER BY SUM(arr_delay) IS NULL ASC, SUM(arr_delay) DESC LIMIT 1",
        [{ carrier: "EV", d: 807324 }]);
    await check("SELECT COUNT(*) AS n FROM airports WHERE LOWER(name) LIKE CONCAT('%', LOWER('Field')) ESCAPE '\\'", [{ n: 54 }]);
    await check(`SELECT CAST(-7 / 2 AS LONG) AS half, COUNT(*) AS n FROM flights WHERE EXTRACT(MONTH FROM time_hour) = 2
                 AND time_hour < fromDateTime('2013-02-02T00:00:00.000Z', 'yyyy-MM-dd''T''HH:mm:ss.SSS''Z''')`, [{ half: -3, n: 926 }]);
    await driver.release();
})().catch((error) => {
    console.error(error);
    process.exit(1);
});
