using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  services = [(name = "main", worker = (
    modules = [(name = "worker.js", esModule = embed "worker.js")],
    compatibilityDate = "2026-10-15",
    bindings = [(name = "TIMERS", durableObjectNamespace = "Timers")],
    durableObjectNamespaces = [(className = "Timers", uniqueKey = "timers")],
    durableObjectStorage = (inMemory = void),
  ))],
);
