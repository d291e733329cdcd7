<?xml version="1.0" encoding="UTF-8"?>
<!-- Names the client and its version. `./x interop` copies the client and its dependencies next to the driver. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>hasp.interop</groupId>
  <artifactId>redisson-driver</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.redisson</groupId>
      <artifactId>redisson</artifactId>
      <version>4.9.0</version>
    </dependency>
  </dependencies>
</project>
