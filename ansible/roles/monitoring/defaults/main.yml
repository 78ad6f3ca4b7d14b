---
monitoring_listen: 127.0.0.1:9090
monitoring_scrape_seconds: 15
monitoring_alertmanagers: []
