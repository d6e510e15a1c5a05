"""The agents that docs/ocf.md lists as tried."""

from dataclasses import dataclass

from .resource import Resource

POSTGRESQL = "/usr/lib/postgresql/15/bin"


@dataclass(frozen=True)
class Agent:
    resource: Resource
    # Succeeds while the service works. It does not ask the agent.
    works: str
    # The name of its daemon's processes, or else a command that breaks the resource.
    daemon: str = ""
    damage: str = ""
    set_up: str = ""


APACHE = Agent(
    Resource("apache", "apache", {"configfile": "/etc/apache.conf", "statusurl": "http://127.0.0.1:8001/server-status"}),
    works="curl --fail http://127.0.0.1:8001/server-status",
    daemon="apache2",
    set_up="""cat > /etc/apache.conf << EOF
ServerRoot /usr/lib/apache2
ServerName localhost
DefaultRuntimeDir /run
LoadModule mpm_event_module modules/mod_mpm_event.so
LoadModule authz_core_module modules/mod_authz_core.so
LoadModule status_module modules/mod_status.so
Listen 127.0.0.1:8001
User www-data
Group www-data
PidFile /run/apache.pid
ErrorLog /var/log/apache.log
<Location /server-status>
SetHandler server-status
</Location>
EOF""",
)

NGINX = Agent(
    Resource("nginx", "nginx", {"configfile": "/etc/nginx.conf"}),
    works="curl --fail http://127.0.0.1:8002/",
    daemon="nginx",
    set_up="""mkdir -p /var/lib/nginx /var/log/nginx; cat > /etc/nginx.conf << EOF
pid /run/nginx.pid;
error_log /var/log/nginx/error.log;
events {}
http { server { listen 127.0.0.1:8002; return 200; } }
EOF""",
)

MYSQL = Agent(
    Resource("mysql", "mysql", {"binary": "/usr/sbin/mariadbd", "client_binary": "mariadb", "config": "/etc/my.cnf"}),
    works="mariadb --socket /run/mysqld/mysqld.sock --execute 'select 1'",
    daemon="mariadbd",
    set_up="""id mysql || useradd --system mysql
        printf '[mysqld]\\nskip-networking\\ninnodb_log_file_size=8M\\n' > /etc/my.cnf
        install -d -o mysql -g mysql /var/lib/mysql /var/log/mysql
        mariadb-install-db --user mysql --datadir /var/lib/mysql --skip-test-db""",
)

PGSQL = Agent(
    Resource("pgsql", "pgsql", {"pgctl": f"{POSTGRESQL}/pg_ctl", "pgdata": "/srv/pgsql", "socketdir": "/run/postgresql"}),
    works="psql --username postgres --command 'select 1'",
    daemon="postgres",
    set_up=f"""rm -rf /srv/pgsql; install -d -o postgres /srv/pgsql; cd /
        runuser -u postgres -- {POSTGRESQL}/initdb --no-sync --auth trust /srv/pgsql""",
)

REDIS = Agent(
    Resource("redis", "redis", {"config": "/etc/redis.conf"}),
    works="redis-cli ping | grep PONG",
    daemon="redis-server",
    # `su` needs /etc/shadow, which the rig lacks.
    set_up="""pwconv; install -d -o redis /var/lib/redis /var/log/redis
        printf '%s\\n' 'bind 127.0.0.1' 'dir /var/lib/redis' 'logfile /var/log/redis/redis.log' > /etc/redis.conf""",
)

ANYTHING = Agent(
    Resource("anything", "anything", {"binfile": "/srv/napper", "cmdline_options": "infinity"}),
    works="pgrep --exact napper",
    daemon="napper",
    set_up="cp /usr/bin/sleep /srv/napper",
)

DUMMY = Agent(Resource("Dummy", "Dummy"), works="test -e /run/resource-agents/Dummy-Dummy.state", damage="rm /run/resource-agents/Dummy-Dummy.state")
SYMLINK = Agent(Resource("symlink", "symlink", {"link": "/srv/link", "target": "/etc"}), works="test -e /srv/link/passwd", damage="rm /srv/link")

AGENTS = [ANYTHING, APACHE, DUMMY, MYSQL, NGINX, PGSQL, REDIS, SYMLINK]
