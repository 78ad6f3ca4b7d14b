package org.apache.pinot.query.parser.utils;

import org.apache.pinot.common.config.provider.TableCache;

/** Pinot asks this to word the error of a query that does not compile. */
public class ParserUtils {
  public static boolean canCompileWithMultiStageEngine(String query, String database, TableCache tables) {
    return false;
  }
}
