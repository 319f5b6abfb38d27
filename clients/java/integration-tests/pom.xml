<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>tepui</groupId>
    <artifactId>tepui-java</artifactId>
    <version>0.3.0</version>
  </parent>
  <artifactId>integration-tests</artifactId>
  <description>Frameworks that were built against some version of Mesos, on real clusters</description>

  <properties>
    <!-- -Dmesos=0.28.2 for frameworks of that time. -->
    <mesos>1.11.0</mesos>
    <left.out>none</left.out>
    <left.out.too>none</left.out.too>
  </properties>

  <dependencies>
    <!-- First on the class path, as for any framework. -->
    <dependency>
      <groupId>tepui</groupId>
      <artifactId>tepui-mesos-driver</artifactId>
      <version>${project.version}</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.apache.mesos</groupId>
      <artifactId>mesos</artifactId>
      <version>${mesos}</version>
      <scope>test</scope>
    </dependency>
    <!-- The recorded exchange is JSON. This version matches the protobuf of Mesos 1.11. -->
    <dependency>
      <groupId>com.google.protobuf</groupId>
      <artifactId>protobuf-java-util</artifactId>
      <version>3.5.0</version>
      <scope>test</scope>
      <exclusions>
        <exclusion>
          <!-- That of Mesos counts. -->
          <groupId>com.google.protobuf</groupId>
          <artifactId>protobuf-java</artifactId>
        </exclusion>
      </exclusions>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter</artifactId>
      <version>6.1.3</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.apache.zookeeper</groupId>
      <artifactId>zookeeper</artifactId>
      <version>3.10.0</version>
      <scope>test</scope>
    </dependency>
    <!-- Its server wants them, and names them as optional. -->
    <dependency>
      <groupId>io.dropwizard.metrics</groupId>
      <artifactId>metrics-core</artifactId>
      <version>4.2.40</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.xerial.snappy</groupId>
      <artifactId>snappy-java</artifactId>
      <version>1.1.10.13</version>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <profiles>
    <profile>
      <id>old</id>
      <activation>
        <property>
          <name>mesos</name>
          <value>0.28.2</value>
        </property>
      </activation>
      <properties>
        <!-- They are written with classes of v1. -->
        <left.out>**/ExecutorDriverTest.java</left.out>
        <left.out.too>**/V1MesosTest.java</left.out.too>
      </properties>
    </profile>
  </profiles>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <configuration>
          <release>25</release>
          <testExcludes>
            <testExclude>${left.out}</testExclude>
            <testExclude>${left.out.too}</testExclude>
          </testExcludes>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-surefire-plugin</artifactId>
        <configuration>
          <trimStackTrace>false</trimStackTrace>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
