<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId>
  <artifactId>app</artifactId>
  <version>1</version>

  <dependencies>
    <dependency>
      <groupId>accordd</groupId>
      <artifactId>accordd</artifactId>
      <version>${accordd.version}</version>
    </dependency>
  </dependencies>
</project>
