<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>tepui</groupId>
    <artifactId>tepui-java</artifactId>
    <version>0.3.0</version>
  </parent>
  <artifactId>tepui-mesos-driver</artifactId>
  <description>The classes of mesos.jar that load libmesos, without it</description>

  <dependencies>
    <!-- Frameworks bring it and its protobuf, in any version from 0.28 on. -->
    <dependency>
      <groupId>org.apache.mesos</groupId>
      <artifactId>mesos</artifactId>
      <version>1.11.0</version>
      <scope>provided</scope>
    </dependency>
  </dependencies>

  <build>
    <finalName>tepui-mesos-driver</finalName>
    <plugins>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <configuration>
          <!-- The jar is loaded into the JVMs of old frameworks, such as Flink 1.13 and Marathon. -->
          <release>8</release>
          <compilerArgs>
            <!-- JDK 8 is old, and so is half of Mesos' interface. -->
            <arg>-Xlint:all,-options,-deprecation,-try,-processing</arg>
            <arg>-Werror</arg>
          </compilerArgs>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <configuration>
          <archive>
            <manifestEntries>
              <Premain-Class>tepui.mesos.JavaAgent</Premain-Class>
            </manifestEntries>
          </archive>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
