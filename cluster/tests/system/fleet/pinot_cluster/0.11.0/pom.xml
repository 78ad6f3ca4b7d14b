<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>gamay</groupId>
  <artifactId>pinot-cluster</artifactId>
  <version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.pinot</groupId><artifactId>pinot-controller</artifactId><version>0.11.0</version></dependency>
    <dependency><groupId>org.apache.pinot</groupId><artifactId>pinot-broker</artifactId><version>0.11.0</version></dependency>
    <dependency><groupId>org.apache.pinot</groupId><artifactId>pinot-server</artifactId><version>0.11.0</version></dependency>
    <dependency><groupId>org.apache.pinot</groupId><artifactId>pinot-kafka-2.0</artifactId><version>0.11.0</version></dependency>
    <dependency><groupId>org.apache.pinot</groupId><artifactId>pinot-json</artifactId><version>0.11.0</version></dependency>
    <dependency><groupId>org.apache.pinot</groupId><artifactId>pinot-yammer</artifactId><version>0.11.0</version></dependency>
  </dependencies>
</project>
