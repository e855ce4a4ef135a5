<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>horolog</groupId>
    <artifactId>horolog-java</artifactId>
    <version>0.3.0</version>
    <relativePath>../../../java</relativePath>
  </parent>
  <artifactId>conformance-driver</artifactId>

  <dependencies>
    <dependency>
      <groupId>horolog</groupId>
      <artifactId>horolog-client</artifactId>
      <version>${project.version}</version>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.8.1</version>
        <executions>
          <execution>
            <phase>package</phase>
            <goals>
              <goal>copy-dependencies</goal>
            </goals>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>
</project>
