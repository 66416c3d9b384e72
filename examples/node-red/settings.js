// @ts-expect-error: Node.js's type declarations are not installed where this file is checked.
process.env.MQTT_PASSWORD = require("node:fs").readFileSync("/run/secrets/mqtt_password", "utf8");

module.exports = {
  flowFile: "flows.json",
  // flows_cred.json holds only the names of variables.
  credentialSecret: false,
  // The editor is disabled, because it lets any visitor run programs.
  httpAdminRoot: false,
  readOnly: true,
  mqttReconnectTime: 2000,
};
