<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Kafka's command-line tools: the classes behind bin/*.sh. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>duolog</groupId>
  <artifactId>clients-cli</artifactId>
  <version>1</version>
  <properties>
    <client.version>4.3.1</client.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-tools</artifactId>
      <version>${client.version}</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
