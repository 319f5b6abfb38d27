# Moves the database and the web app of shop.yaml to the virtual network shop.back: sed -i -f network.sed shop.yaml
/id: \(db\|web\)$/ a\
    networks: [{mode: container, name: shop.back}]
/id: db$/,/^$/ {
  /requirePorts/ d
  s/ -h "$HOST"/ -h 0.0.0.0/
  s/portDefinitions: .*/  portMappings: [{name: postgres, containerPort: 5432}]/
}
/id: web$/,/^$/ {
  /docker:/ a\
      portMappings: [{name: http, containerPort: 8080}]
  /env:/ a\
      LISTEN: 0.0.0.0:8080
}
s/31432/5432/
