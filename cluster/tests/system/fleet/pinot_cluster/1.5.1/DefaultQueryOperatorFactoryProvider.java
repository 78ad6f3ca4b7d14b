package org.apache.pinot.query.runtime.operator.factory;

/** The broker reads this constant even with the multi-stage engine off. */
public enum DefaultQueryOperatorFactoryProvider implements QueryOperatorFactoryProvider {
  INSTANCE
}
