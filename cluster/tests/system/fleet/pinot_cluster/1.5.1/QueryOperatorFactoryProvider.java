package org.apache.pinot.query.runtime.operator.factory;

/** The broker loads this type even with the multi-stage engine off. */
public interface QueryOperatorFactoryProvider {}
