for (const time of document.querySelectorAll('time')) time.textContent = new Date(time.dateTime).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'short' });
setInterval(() => document.hidden || location.reload(), 30000);
