all:
  children:
    prod:
      vars:
        rack: r1
        ipmi_user: ha
        ipmi_password: a#b
      children:
        db:
          hosts:
            db[09:10]:
              ipmi_host: "{{ inventory_hostname }}-bmc.invalid"
          vars: {rack: r2, site: lost}
        web:
web:
  hosts:
    web-a:
      ansible_host: 127.0.1.1
      ansible_port: 2222
      ipmi_host: 127.0.9.1
      rack: r 7
      site: own
